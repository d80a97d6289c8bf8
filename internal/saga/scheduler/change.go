package scheduler

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"
)

// formerCalendar is an earlier Cron and Zone of a schedule. It gives the slots up to and including Until. The column
// former_calendars has a list of them, oldest first.
type formerCalendar struct {
	Cron  string    `json:"cron"`
	Zone  string    `json:"zone"`
	Until time.Time `json:"until"`
}

// slotSequence gives the first slot after an instant.
type slotSequence interface {
	next(after time.Time) (time.Time, error)
}

// changedCalendar has the slots of former up to until, and then those of later.
type changedCalendar struct {
	former calendar
	until  time.Time
	later  slotSequence
}

func (c changedCalendar) next(after time.Time) (time.Time, error) {
	if !after.Before(c.until) {
		return c.later.next(after)
	}
	if slot, err := c.former.next(after); err != nil || !slot.After(c.until) {
		return slot, err
	}
	return c.later.next(c.until)
}

// slotsOf returns the slots that follow the next slot of a schedule.
func (r *Runner) slotsOf(s scheduleRow) (slotSequence, error) {
	current, err := r.cachedCalendar(s.expression, s.zone)
	if err != nil {
		return nil, err
	}
	var slots slotSequence = current.forTenant(s.job, s.tenant)
	for _, f := range slices.Backward(s.former) {
		if !f.Until.After(s.next) {
			continue
		}
		former, err := r.cachedCalendar(f.Cron, f.Zone)
		if err != nil {
			return nil, err
		}
		slots = changedCalendar{former.forTenant(s.job, s.tenant), f.Until, slots}
	}
	return slots, nil
}

// changeCalendar returns the next slot and the former calendars of a schedule that follows c from now on. The slots
// that are already due keep their times. open has the slots of the unfinished firings, in order.
func (r *Runner) changeCalendar(s scheduleRow, c calendar, now time.Time, open []time.Time) (next time.Time, former []formerCalendar, err error) {
	until := now
	if s.last != nil && s.last.After(until) { // the clock went back
		until = *s.last
	}
	undecided := s.next
	if s.held != nil {
		undecided = *s.held
	}
	oldest := undecided
	if len(open) > 0 && open[0].Before(oldest) { // a pause can make this slot undecided again
		oldest = open[0]
	}
	for _, f := range append(s.former, formerCalendar{s.expression, s.zone, until}) {
		if !f.Until.After(oldest) {
			continue
		}
		if _, err := r.cachedCalendar(f.Cron, f.Zone); err != nil { // keeping it would stop the schedule for good
			r.cfg.Logger.Error("the job's earlier definition is invalid, so its overdue slots follow the new one", "job", s.job, "tenant", s.tenant, "error", err.Error())
			continue
		}
		former = append(former, f)
	}
	if !undecided.After(until) {
		return s.next, former, nil
	}
	next, err = c.next(until)
	return next, former, err
}

// defineNewTenants stores the job's definition for the tenants that this process has listed since its last refresh. Their
// schedules may come from an earlier deployment or another shard. A process whose definition another has replaced
// overwrites nothing, so that the one that started last wins.
func (r *Runner) defineNewTenants(ctx context.Context, w *worker) error {
	var added []localSchedule
	for tenant := range w.tenants {
		if !w.defined[tenant] {
			added = append(added, localSchedule{key{w.Name, tenant}, w})
		}
	}
	var replaced bool
	if len(added) > 0 {
		err := r.life.DB(r.pool).QueryRow(ctx, r.sql(isReplacedSQL), w.Name, slices.Collect(maps.Keys(w.defined)),
			w.Cron, w.calendar.zone.String(), string(w.Missed), string(w.Overlap), w.TooLate).Scan(&replaced)
		if err != nil {
			return fmt.Errorf("schedule: compare the definition of job %q: %w", w.Name, err)
		}
	}
	slices.SortFunc(added, func(a, b localSchedule) int { return a.compare(b.key) })
	for list := range slices.Chunk(added, schedulesPerTx) {
		if err := r.define(ctx, list, !replaced); err != nil {
			return err
		}
	}
	w.defined = w.tenants
	return nil
}

const isReplacedSQL = `
SELECT EXISTS (SELECT FROM {schema}.schedules WHERE job = $1 AND tenant = ANY ($2::text[])
                  AND (expression, zone, missed, overlap, too_late) <> ($3::text, $4::text, $5::text, $6::text, $7::interval))`
