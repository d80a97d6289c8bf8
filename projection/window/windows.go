package window

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"
)

const (
	oneDay      = 24 * time.Hour
	oneWeek     = 7 * oneDay
	maxSize     = 36525 * oneDay
	maxPerEvent = 1000
)

type kind string

const (
	kindSliding  kind = "sliding"
	kindSessions kind = "sessions"
	kindDays     kind = "days"
	kindWeeks    kind = "weeks"
	kindMonths   kind = "months"
)

// Windows assigns event times to windows. A window includes its start and excludes its end, and none starts before
// 1970. Durations must be whole microseconds, up to 100 years.
type Windows struct {
	kind kind
	size time.Duration // the gap for sessions; nominal for calendars
	step time.Duration

	zone   *time.Location
	offset time.Duration
	// zoned and shifted record that a zone or an offset was given, even if it is nil or 0.
	zoned, shifted bool
}

// Tumbling returns adjacent windows of one size, aligned to the Unix epoch, which is midnight UTC on a Thursday.
// For calendar weeks use [Weeks]. [Windows.In] and [Windows.Offset] change the alignment.
func Tumbling(size time.Duration) Windows { return Sliding(size, size) }

// Sliding returns overlapping windows that start at every multiple of step. An event may be in at most 1,000.
func Sliding(size, step time.Duration) Windows {
	return Windows{kind: kindSliding, size: size, step: step}
}

// Sessions groups a key's events that are less than gap apart. A session ends gap after its last event.
func Sessions(gap time.Duration) Windows { return Windows{kind: kindSessions, size: gap} }

// Days returns the calendar days of zone, which must not be [time.Local].
func Days(zone *time.Location) Windows {
	return Windows{kind: kindDays, size: oneDay, step: oneDay}.In(zone)
}

// Weeks returns the calendar weeks of zone, which must not be [time.Local]. They start on Monday, as in ISO 8601.
// Weeks(zone).Offset(-24 * time.Hour) starts them on Sunday.
func Weeks(zone *time.Location) Windows {
	return Windows{kind: kindWeeks, size: oneWeek, step: oneWeek}.In(zone)
}

// Months returns the calendar months of zone, which must not be [time.Local].
func Months(zone *time.Location) Windows {
	return Windows{kind: kindMonths, size: 31 * oneDay, step: 31 * oneDay}.In(zone)
}

// In aligns the windows to the clocks of zone, which must not be [time.Local]. Tumbling(6 * time.Hour).In(zone) starts at
// 00:00, 06:00, 12:00 and 18:00 local time, so a window is shorter or longer when the clocks change. A boundary that
// occurs twice counts the first time, and a skipped one moves to the change. With a step of an hour or less, a repeated
// hour has its own windows instead. Sessions cannot be aligned.
func (w Windows) In(zone *time.Location) Windows {
	w.zone, w.zoned = zone, true
	return w
}

// Offset moves all boundaries by d, which may be negative. In a zone, d is clock time: Days(zone).Offset(6 * time.Hour)
// starts at 06:00 all year. A second call replaces the offset. Sessions cannot be aligned.
func (w Windows) Offset(d time.Duration) Windows {
	w.offset, w.shifted = d, true
	return w
}

func (w Windows) validate() error {
	switch {
	case w.kind == "":
		return errors.New("is not set: use Tumbling, Sliding, Sessions, Days, Weeks or Months")
	case w.kind == kindSessions && (w.zoned || w.shifted):
		return errors.New("a session starts at its first event and cannot be aligned: remove In and Offset")
	case w.kind == kindSessions:
		return validateDuration("gap", w.size)
	case w.zoned && (w.zone == nil || w.zone == time.Local):
		return errors.New("the zone is nil or time.Local, which differs between machines: use time.UTC or time.LoadLocation")
	case w.offset.Abs() > maxSize || w.offset%time.Microsecond != 0:
		return fmt.Errorf("offset %v: use whole microseconds, up to 100 years", w.offset)
	}
	if err := cmp.Or(validateDuration("size", w.size), validateDuration("step", w.step)); err != nil {
		return err
	}
	if w.step > w.size {
		return fmt.Errorf("step %v exceeds size %v, which would skip events: pass the size first", w.step, w.size)
	}
	if n := w.perEvent(); n > maxPerEvent {
		return fmt.Errorf("size %v and step %v put an event in %d windows, above the limit of %d: use a longer step", w.size, w.step, n, maxPerEvent)
	}
	if w.kind == kindSliding && w.step%oneWeek == 0 && !w.shifted {
		return fmt.Errorf("step %v would start the windows on Thursdays, like the Unix epoch: use `window.Weeks` for calendar weeks, "+
			"add `.Offset(4 * 24 * time.Hour)` for Mondays, or add `.Offset(0)` to keep Thursdays", w.step)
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
	text := string(w.kind)
	switch {
	case w.kind == kindSliding && w.size == w.step:
		text = fmt.Sprintf("tumbling %v", w.size)
	case w.kind == kindSliding:
		text += fmt.Sprintf(" %v %v", w.size, w.step)
	case w.kind == kindSessions:
		text += fmt.Sprintf(" %v", w.size)
	}
	if w.zoned { // the zone's offset distinguishes fixed zones with the same name
		text += fmt.Sprintf(" %s %s", w.zone, time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC).In(w.zone).Format("-07:00:00"))
	}
	if w.offset != 0 {
		text += fmt.Sprintf(" offset %v", w.offset)
	}
	return text
}

// span is [start, end) in Unix microseconds, the unit of all int64 times in this package.
type span struct{ start, end int64 }

func timeAt(micros int64) time.Time { return time.UnixMicro(micros).UTC() }

// assign appends the windows that contain t, earliest first. For sessions, that is the window before any merge. If
// windows would start before 1970, the last of them starts at 1970 instead and the others are left out.
func (w Windows) assign(dst []span, t int64) []span {
	if w.kind == kindSessions {
		return append(dst, span{t, t + w.size.Microseconds()})
	}
	first := len(dst)
	for s := w.latest(t); s.end > t; s = w.latest(s.start - 1) {
		dst = append(dst, span{max(0, s.start), s.end})
		if s.start <= 0 || w.size == w.step {
			break
		}
	}
	slices.Reverse(dst[first:])
	return dst
}

// In this file, a local time is a zone's wall-clock time, in microseconds since 1970-01-01 00:00 on that clock.

// firstMonday is the time from the Unix epoch to the start of the next calendar week.
const firstMonday = 4 * oneDay

// latest returns the last window that starts at or before t.
func (w Windows) latest(t int64) span {
	switch {
	case !w.zoned:
		start := w.localStart(t)
		return span{start, start + w.size.Microseconds()}
	case w.step <= time.Hour:
		return w.latestShort(t)
	}
	local := w.localStart(t + w.zoneOffset(t))
	next := firstInstant(w.nextLocalStart(local), w.zone)
	for next <= t { // clocks were set back across a boundary
		local = w.nextLocalStart(local)
		next = firstInstant(w.nextLocalStart(local), w.zone)
	}
	if w.size == w.step {
		return span{firstInstant(local, w.zone), next}
	}
	return span{firstInstant(local, w.zone), firstInstant(local+w.size.Microseconds(), w.zone)}
}

// latestShort is latest for steps of up to an hour, in a zone. A window starts whenever the clocks show a boundary.
func (w Windows) latestShort(t int64) span {
	step := w.step.Microseconds()
	// floor returns the last boundary up to an instant, for clocks with a constant offset.
	floor := func(t, offset int64) int64 { return w.localStart(t+offset) - offset }
	start := floor(t, w.zoneOffset(t))
	if before := w.zoneOffset(start); before != w.zoneOffset(t) {
		if start = floor(t, before); w.zoneOffset(start) != before {
			start -= step
		}
	}
	next := start + step
	if after := w.zoneOffset(next); after != w.zoneOffset(start) {
		if next = floor(next, after); w.zoneOffset(next) != after {
			next += step
		}
	}
	if w.size == w.step {
		return span{start, next}
	}
	return span{start, max(next, start+w.size.Microseconds())}
}

// localStart returns the last boundary at or before a local time.
func (w Windows) localStart(local int64) int64 {
	origin, step := w.offset.Microseconds(), w.step.Microseconds()
	switch w.kind {
	case kindMonths:
		year, month, _ := timeAt(local - origin).Date()
		return time.Date(year, month, 1, 0, 0, 0, 0, time.UTC).UnixMicro() + origin
	case kindWeeks:
		origin += firstMonday.Microseconds()
	}
	past := (local - origin) % step
	if past < 0 {
		past += step
	}
	return local - past
}

// nextLocalStart returns the boundary after start. It works for months because their step is the longest month.
func (w Windows) nextLocalStart(start int64) int64 {
	return w.localStart(start + w.step.Microseconds())
}

func (w Windows) zoneOffset(t int64) int64 {
	_, seconds := time.UnixMicro(t).In(w.zone).Zone()
	return int64(seconds) * 1e6
}

// firstInstant returns the first instant at which zone has reached a local time. time.Date does not guarantee that
// where the time is skipped or repeated.
func firstInstant(local int64, zone *time.Location) int64 {
	from := time.UnixMicro(local).Add(-26 * time.Hour).In(zone) // before the local time in every zone
	for {
		_, offset := from.Zone()
		_, end := from.ZoneBounds()
		if !end.IsZero() && !end.After(from) { // on the last day of a leap year, for zones extended by a rule
			end = from.Add(time.Hour)
		}
		first := max(from.UnixMicro(), local-int64(offset)*1e6)
		if end.IsZero() || first < end.UnixMicro() {
			return first
		}
		from = end
	}
}
