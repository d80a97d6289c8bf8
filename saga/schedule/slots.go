package schedule

import (
	"fmt"
	"time"
	_ "time/tzdata" // so that zones are known wherever the program runs
)

// calendar gives the slots of an expression in a zone. It is a value, and safe for concurrent use.
type calendar struct {
	cron cron
	zone *time.Location
}

// forTenant gives the calendar of one tenant.
func (c calendar) forTenant(job, tenant string) calendar {
	return calendar{c.cron.forTenant(job, tenant), c.zone}
}

// next is the first slot after an instant, in UTC. It depends on nothing else, so that all processes find the same.
//
// Between two changes of the clocks wall time is UTC and a constant, so that the calendar is searched stretch by
// stretch. A steady expression is due at each instant at which the wall clock fits. Any other is due once for each time
// of the calendar: the first of two instants, and the end of the gap when there is none.
func (c calendar) next(after time.Time) (time.Time, error) {
	at := after.In(c.zone)
	begin, end := zoneBounds(at)
	offset := offsetAt(at)
	wall := at.UTC().Add(offset)
	if !c.cron.absolute && !begin.IsZero() {
		// What the clock shows a second time is over: before the change it was shown up to here.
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
		case c.cron.absolute && (match.Before(wallAfter) || !wallAfter.After(wall)): // in the gap, or shown again
			if match, err = c.cron.nextAfter(wallAfter.Add(-time.Second)); err != nil {
				return time.Time{}, err
			}
		}
		_, end = zoneBounds(change)
	}
	return time.Time{}, fmt.Errorf("schedule: %q in %s has no slot after %s within %d changes of the clocks",
		c.cron.expr, c.zone, after.UTC().Format(time.RFC3339), maxZonePeriods)
}

// maxZonePeriods covers 100 years: two clock changes a year, and up to two period ends at New Year; see zoneBounds.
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
