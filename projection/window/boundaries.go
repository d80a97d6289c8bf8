package window

import "time"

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
