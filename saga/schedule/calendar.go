package schedule

import (
	"fmt"
	"time"
	_ "time/tzdata" // for systems without zone data
)

// calendar computes the slots of an expression in a time zone. It is immutable.
type calendar struct {
	cron cron
	zone *time.Location
}

// forTenant returns the calendar of one tenant.
func (c calendar) forTenant(job, tenant string) calendar {
	return calendar{c.cron.forTenant(job, tenant), c.zone}
}

// next returns the first slot after the given instant, in UTC. It is a pure function, so all processes agree.
//
// Between two clock changes, wall-clock time is UTC plus a constant, so next searches one such period at a time. An
// absolute expression fires whenever the wall clock matches. Any other fires once per matching wall-clock time: at the
// first occurrence of a repeated time, and at the end of the gap for a skipped time.
func (c calendar) next(after time.Time) (time.Time, error) {
	at := after.In(c.zone)
	begin, end := zoneBounds(at)
	offset := offsetAt(at)
	wall := at.UTC().Add(offset)
	if !c.cron.absolute && !begin.IsZero() {
		// Skip the wall-clock times that already occurred before the clocks went back.
		if repeatedUntil := begin.UTC().Add(offsetAt(begin.Add(-1)) - time.Second); wall.Before(repeatedUntil) {
			wall = repeatedUntil
		}
	}
	match, err := c.cron.nextAfter(wall)
	if err != nil {
		return time.Time{}, err
	}
	for range maxZonePeriods {
		slot := match.Add(-offset)
		if end.IsZero() || slot.Before(end) {
			return slot, nil
		}
		change := end.In(c.zone)
		offset = offsetAt(change)
		switch wallAfter := change.UTC().Add(offset); {
		case !c.cron.absolute && match.Before(wallAfter):
			return change.UTC(), nil
		case c.cron.absolute && (match.Before(wallAfter) || !wallAfter.After(wall)): // the match was skipped, or earlier times repeat
			if match, err = c.cron.nextAfter(wallAfter.Add(-time.Second)); err != nil {
				return time.Time{}, err
			}
		}
		_, end = zoneBounds(change)
	}
	return time.Time{}, fmt.Errorf("schedule: %q in %s has no slot after %s within %d changes of the clocks",
		c.cron.expr, c.zone, after.UTC().Format(time.RFC3339), maxZonePeriods)
}

// maxZonePeriods covers 100 years. A year has two clock changes and up to two period ends at New Year; see zoneBounds.
const maxZonePeriods = 400

// zoneBounds is t.ZoneBounds with an end that is zero or after t. Where Go computes transitions from a rule, it ends the
// last period of a year after 365 days, which on 31 December of a leap year is in the past.
func zoneBounds(t time.Time) (begin, end time.Time) {
	begin, end = t.ZoneBounds()
	if !end.IsZero() && !end.After(t) {
		end = time.Date(t.UTC().Year()+1, time.January, 1, 0, 0, 0, 0, time.UTC)
	}
	return begin, end
}

func offsetAt(t time.Time) time.Duration {
	_, seconds := t.Zone()
	return time.Duration(seconds) * time.Second
}
