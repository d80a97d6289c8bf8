package window

import (
	"errors"
	"fmt"
	"time"
)

const (
	oneDay      = 24 * time.Hour
	maxSize     = 36525 * oneDay
	maxPerEvent = 1000
)

type kind string

const (
	kindSliding  kind = "sliding"
	kindSessions kind = "sessions"
	kindDays     kind = "days"
	kindMonths   kind = "months"
)

// Windows assigns event times to windows. A window includes its start and excludes its end, and none starts before
// 1970. Durations must be whole microseconds, up to 100 years.
type Windows struct {
	kind kind
	size time.Duration // the gap for sessions; nominal for calendars
	step time.Duration
	zone *time.Location
}

// Tumbling returns adjacent windows of one size, aligned to the Unix epoch.
func Tumbling(size time.Duration) Windows { return Sliding(size, size) }

// Sliding returns overlapping windows that start at every multiple of step. An event may be in at most 1,000.
func Sliding(size, step time.Duration) Windows {
	return Windows{kind: kindSliding, size: size, step: step}
}

// Sessions groups a key's events that are less than gap apart. A session ends gap after its last event.
func Sessions(gap time.Duration) Windows { return Windows{kind: kindSessions, size: gap} }

// Days returns the calendar days of zone, which must not be [time.Local].
func Days(zone *time.Location) Windows { return Windows{kind: kindDays, size: oneDay, zone: zone} }

// Months returns the calendar months of zone, which must not be [time.Local].
func Months(zone *time.Location) Windows {
	return Windows{kind: kindMonths, size: 31 * oneDay, zone: zone}
}

func (w Windows) validate() error {
	switch w.kind {
	case kindSliding:
		return w.validateSliding()
	case kindSessions:
		return validateDuration("gap", w.size)
	case kindDays, kindMonths:
		if w.zone == nil || w.zone == time.Local {
			return errors.New("the zone is nil or time.Local, which differs between machines: use time.UTC or time.LoadLocation")
		}
		return nil
	}
	return errors.New("is not set: use Tumbling, Sliding, Sessions, Days or Months")
}

func (w Windows) validateSliding() error {
	if err := validateDuration("size", w.size); err != nil {
		return err
	}
	if err := validateDuration("step", w.step); err != nil {
		return err
	}
	if w.step > w.size {
		return fmt.Errorf("step %v exceeds size %v, which would skip events: pass the size first", w.step, w.size)
	}
	if n := w.perEvent(); n > maxPerEvent {
		return fmt.Errorf("size %v and step %v put an event in %d windows, above the limit of %d: use a longer step", w.size, w.step, n, maxPerEvent)
	}
	return nil
}

func validateDuration(name string, d time.Duration) error {
	if d <= 0 || d > maxSize || d%time.Microsecond != 0 {
		return fmt.Errorf("%s %v: use whole microseconds between 1µs and 100 years, such as 10*time.Second", name, d)
	}
	return nil
}

func (w Windows) perEvent() int64 {
	if w.kind != kindSliding {
		return 1
	}
	return int64((w.size + w.step - 1) / w.step)
}

// shape is stored to detect a changed definition, so its format must not change.
func (w Windows) shape() string {
	switch w.kind {
	case kindSliding:
		if w.size == w.step {
			return fmt.Sprintf("tumbling %v", w.size)
		}
		return fmt.Sprintf("%s %v %v", w.kind, w.size, w.step)
	case kindSessions:
		return fmt.Sprintf("%s %v", w.kind, w.size)
	}
	// The offset distinguishes fixed zones with the same name.
	return fmt.Sprintf("%s %s %s", w.kind, w.zone, time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC).In(w.zone).Format("-07:00:00"))
}

// span is [start, end) in Unix microseconds, the unit of all int64 times in this package.
type span struct{ start, end int64 }

func timeAt(micros int64) time.Time { return time.UnixMicro(micros).UTC() }

// assign appends the windows that contain t, earliest first. For sessions, that is the window before any merge.
func (w Windows) assign(dst []span, t int64) []span {
	size, step := w.size.Microseconds(), w.step.Microseconds()
	switch w.kind {
	case kindSliding:
		for start := max(0, t-size+step) / step * step; start <= t; start += step {
			dst = append(dst, span{start, start + size})
		}
		return dst
	case kindSessions:
		return append(dst, span{t, t + size})
	}
	return append(dst, w.calendarSpan(t))
}

func (w Windows) calendarSpan(t int64) span {
	year, month, day := timeAt(t).In(w.zone).Date()
	boundary := func(n int) int64 {
		if w.kind == kindMonths {
			return startOfDay(year, month+time.Month(n), 1, w.zone)
		}
		return startOfDay(year, month, day+n, w.zone)
	}
	s := span{max(0, boundary(0)), boundary(1)}
	if t >= s.end { // clocks were set back across midnight
		s = span{max(0, s.end), boundary(2)}
	}
	return s
}

// startOfDay returns the first instant at which zone has reached the date. time.Date does not guarantee that where
// midnight is skipped or repeated.
func startOfDay(year int, month time.Month, day int, zone *time.Location) int64 {
	midnight := time.Date(year, month, day, 0, 0, 0, 0, time.UTC)
	from := midnight.Add(-26 * time.Hour).In(zone) // before the date in every zone
	for {
		_, offset := from.Zone()
		_, end := from.ZoneBounds()
		if !end.IsZero() && !end.After(from) { // on the last day of a leap year, for zones extended by a rule
			end = from.Add(time.Hour)
		}
		first := max(from.UnixMicro(), midnight.Add(-time.Duration(offset)*time.Second).UnixMicro())
		if end.IsZero() || first < end.UnixMicro() {
			return first
		}
		from = end
	}
}
