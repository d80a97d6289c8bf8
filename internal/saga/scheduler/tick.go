package scheduler

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/worker/jobtimer"
	"github.com/daybook-go/daybook/internal/worker/timers"
	"github.com/daybook-go/daybook/saga/schedule"
)

type newFiring struct {
	key
	slot time.Time
}

// decideDue handles due ticks: it creates the firings of their schedules and sets the next ticks. The schedule rows are
// authoritative, and a tick only triggers the check. Any process that locks a row may decide, and a second process then
// finds nothing to do.
func (r *Runner) decideDue(ctx context.Context, due []timers.Timer) error {
	keys := make([]key, len(due))
	for i, t := range due {
		keys[i] = parseTickName(t.Name)
	}
	jobs, tenants := columns(keys)
	var started []newFiring
	var soonest time.Duration
	err := pgx.BeginTxFunc(ctx, r.workPool.Load(), shortLockTx, func(tx pgx.Tx) error {
		rows, now, err := r.lockRows(ctx, tx, jobs, tenants)
		if err != nil {
			return err
		}
		open, err := r.openSlots(ctx, tx, jobs, tenants)
		if err != nil {
			return err
		}
		t := &decisionBatch{r: r, now: now, decided: map[key]decision{}}
		for i, k := range keys {
			row, exists := rows[k]
			if !exists || r.isOrphaned(row, now) {
				t.obsolete = append(t.obsolete, due[i])
				continue
			}
			slots, err := r.slotsOf(row)
			if err != nil {
				return fmt.Errorf("schedule: parse the stored definition of %s: %w", jobtimer.Title(k.job, k.tenant), err)
			}
			d, err := row.decide(slots, now, len(open[k]) > 0)
			if err != nil {
				return err
			}
			t.decided[k] = d
			if d.blocked {
				t.blocked = append(t.blocked, due[i])
			}
			if wait := d.recheckAt.Sub(now); len(t.decided) == 1 || wait < soonest {
				soonest = wait
			}
		}
		if started, err = t.write(ctx, tx, open); err == nil {
			r.cfg.probe(probeDecided)
		}
		return err
	})
	if err != nil {
		return err
	}
	for _, f := range started {
		if w := r.byName[f.job]; w != nil {
			w.firings.Wake()
		}
	}
	if soonest < 2*r.cfg.Poll {
		r.ticks.Wake()
	}
	return nil
}

// isOrphaned reports whether no process defines the schedule any more. Its row remains, and gets a new tick when a
// process defines it again.
func (r *Runner) isOrphaned(s scheduleRow, now time.Time) bool {
	w := r.byName[s.job]
	return (w == nil || !w.hasTenant(s.tenant)) && now.Sub(s.seen) > jobtimer.OrphanAfter
}

// openSlots returns the slots of unfinished firings, by schedule.
func (r *Runner) openSlots(ctx context.Context, tx pgx.Tx, jobs, tenants []string) (map[key][]time.Time, error) {
	rows, _ := tx.Query(ctx, r.sql(openSQL), jobs, tenants)
	open := map[key][]time.Time{}
	var k key
	var slot time.Time
	_, err := pgx.ForEachRow(rows, []any{&k.job, &k.tenant, &slot}, func() error {
		open[k] = append(open[k], slot)
		return nil
	})
	return open, err
}

// decisionBatch collects the decisions of one transaction and writes them.
type decisionBatch struct {
	r        *Runner
	now      time.Time
	decided  map[key]decision
	obsolete []timers.Timer // ticks of deleted or orphaned schedules
	blocked  []timers.Timer // ticks of schedules that wait for an open firing
}

func (t *decisionBatch) write(ctx context.Context, tx pgx.Tx, open map[key][]time.Time) ([]newFiring, error) {
	if err := t.replace(ctx, tx, open); err != nil {
		return nil, err
	}
	started, err := t.insert(ctx, tx)
	if err != nil {
		return nil, err
	}
	var settings []timers.Setting
	for _, f := range started {
		s := jobtimer.Firing(f.job, f.tenant, f.slot)
		if t.decided[f.key].replace {
			s.After = jobtimer.ReplaceGrace
		}
		settings = append(settings, s)
	}
	if err := t.r.setTimers(ctx, tx, &t.now, settings...); err != nil {
		return nil, err
	}
	return started, t.rearm(ctx, tx)
}

// rearm advances the schedules and sets their next ticks. It leaves the tick of a blocked schedule alone if the end of
// the blocking firing has already replaced that tick.
func (t *decisionBatch) rearm(ctx context.Context, tx pgx.Tx) error {
	held, err := timers.LockOwned(ctx, tx, t.r.cfg.Schema, append(t.blocked, t.obsolete...))
	if err != nil {
		return err
	}
	owned := map[key]timers.Timer{}
	for _, timer := range held {
		owned[parseTickName(timer.Name)] = timer
	}
	b := &pgx.Batch{}
	var settings []timers.Setting
	var keys []key
	var next, last []time.Time
	for k, d := range t.decided {
		if _, ok := owned[k]; ok || !d.blocked {
			settings = append(settings, tickTimer(k, d.recheckAt))
		}
		if !d.last.IsZero() {
			keys, next, last = append(keys, k), append(next, d.next), append(last, d.last)
		}
	}
	jobs, tenants := columns(keys)
	b.Queue(t.r.sql(advanceSQL), jobs, tenants, next, last)
	if len(settings) > 0 {
		timers.Set(b, t.r.cfg.Schema, &t.now, settings)
	}
	var finished []timers.Timer
	for _, timer := range t.obsolete {
		if held, ok := owned[parseTickName(timer.Name)]; ok {
			finished = append(finished, held)
		}
	}
	timers.Finish(b, t.r.cfg.Schema, finished)
	return tx.SendBatch(ctx, b).Close()
}

// replace ends the open firings that a later slot replaces. Cancelling their timers fences the running attempts.
func (t *decisionBatch) replace(ctx context.Context, tx pgx.Tx, open map[key][]time.Time) error {
	var keys []key
	for k, d := range t.decided {
		if d.replace {
			keys = append(keys, k)
		}
	}
	if len(keys) == 0 {
		return nil
	}
	slices.SortFunc(keys, key.compare)
	b := &pgx.Batch{}
	for _, k := range keys {
		var names []string
		for _, slot := range open[k] {
			names = append(names, jobtimer.FiringName(k.tenant, slot))
		}
		timers.Cancel(b, t.r.cfg.Schema, jobtimer.FiringQueue(k.job), names)
	}
	jobs, tenants := columns(keys)
	b.Queue(t.r.sql(replaceSQL), jobs, tenants, t.now)
	return tx.SendBatch(ctx, b).Close()
}

// insert creates the firings of the decided slots, and returns those that must run. It skips a slot that already has a
// firing, which happens if the clock went back or the schedule was edited manually.
func (t *decisionBatch) insert(ctx context.Context, tx pgx.Tx) ([]newFiring, error) {
	var keys []key
	var slots []time.Time
	var reasons []string
	for k, d := range t.decided {
		for _, m := range d.missed {
			keys, slots, reasons = append(keys, k), append(slots, m.slot), append(reasons, m.reason)
		}
		for _, slot := range d.start {
			keys, slots, reasons = append(keys, k), append(slots, slot), append(reasons, "")
		}
	}
	if len(keys) == 0 {
		return nil, nil
	}
	jobs, tenants := columns(keys)
	rows, _ := tx.Query(ctx, t.r.sql(insertSQL), jobs, tenants, slots, reasons, t.now)
	var started []newFiring
	var f newFiring
	var state string
	_, err := pgx.ForEachRow(rows, []any{&f.job, &f.tenant, &f.slot, &state}, func() error {
		if f.slot = f.slot.UTC(); state == stateWaiting {
			started = append(started, f)
		}
		return nil
	})
	return started, err
}

const (
	openSQL = `
SELECT f.job, f.tenant, f.slot FROM unnest($1::text[], $2::text[]) AS k(job, tenant)
  JOIN {schema}.schedule_firings f ON f.job = k.job AND f.tenant = k.tenant AND f.ended_at IS NULL
 ORDER BY f.job, f.tenant, f.slot`

	replaceSQL = `
UPDATE {schema}.schedule_firings f SET state = 'replaced', ended_at = $3, error = 'a later slot was due'
  FROM unnest($1::text[], $2::text[]) AS k(job, tenant) WHERE f.job = k.job AND f.tenant = k.tenant AND f.ended_at IS NULL`

	insertSQL = `
INSERT INTO {schema}.schedule_firings (job, tenant, slot, state, error, ended_at)
SELECT job, tenant, slot, CASE why WHEN '' THEN 'waiting' ELSE 'missed' END, why, CASE why WHEN '' THEN NULL ELSE $5::timestamptz END
  FROM unnest($1::text[], $2::text[], $3::timestamptz[], $4::text[]) AS d(job, tenant, slot, why)
 ORDER BY job, tenant, slot
ON CONFLICT DO NOTHING RETURNING job, tenant, slot, state`

	advanceSQL = `
UPDATE {schema}.schedules s SET next_slot = d.next, last_slot = d.last
  FROM unnest($1::text[], $2::text[], $3::timestamptz[], $4::timestamptz[]) AS d(job, tenant, next, last) WHERE s.job = d.job AND s.tenant = d.tenant`
)

const (
	// These limits bound one decision. The next decision handles the remaining slots.
	maxSlotsPerDecision  = 1000
	maxStartsPerDecision = 100
	// blockedRecheck is how often a schedule is checked while an open firing blocks it. This is a fallback, because the
	// end of the firing triggers a check at once.
	blockedRecheck = time.Second
)

// scheduleRow is a row of the schedules table.
type scheduleRow struct {
	job, tenant      string
	expression, zone string
	missed           schedule.Missed
	overlap          schedule.Overlap
	tooLate          time.Duration
	next             time.Time
	last             *time.Time // the last slot that was started or missed
	seen             time.Time
	held             *time.Time // the next slot of a paused schedule, whose next is never due
	former           []formerCalendar
}

// decision says which due slots of a schedule start and which are missed.
type decision struct {
	missed    []missedSlot
	start     []time.Time
	replace   bool      // cancel the open firings
	blocked   bool      // wait for the open firings
	last      time.Time // the last slot in missed or start; zero if there is none
	next      time.Time // the first slot that is undecided
	recheckAt time.Time
}

type missedSlot struct {
	slot   time.Time
	reason string
}

// decide applies the schedule's policies to the slots that are due at now. open says whether the schedule has an
// unfinished firing. decide is a pure function, and derives each slot from the previous one, never from now.
func (r scheduleRow) decide(c slotSequence, now time.Time, open bool) (decision, error) {
	d := decision{next: r.next, recheckAt: r.next}
	if r.next.After(now) {
		return d, nil
	}
	if open && r.overlap == schedule.Forbid {
		d.blocked, d.recheckAt = true, now.Add(blockedRecheck)
		return d, nil
	}
	for n := 0; !d.next.After(now); n++ {
		if r.overlap == schedule.Forbid && len(d.start) > 0 {
			break // the next slot must wait for this firing
		}
		if n == maxSlotsPerDecision || len(d.start) == maxStartsPerDecision {
			break
		}
		slot := d.next
		following, err := c.next(slot)
		if err != nil {
			return decision{}, err
		}
		d.last, d.next = slot, following
		switch late := now.Sub(slot); {
		case r.missed != schedule.All && !following.After(now):
			d.missed = append(d.missed, missedSlot{slot, "a later slot was due"})
		case r.isTooLate(late):
			d.missed = append(d.missed, missedSlot{slot, tooLateReason(late)})
		default:
			d.start = append(d.start, slot)
		}
	}
	d.replace = r.overlap == schedule.Replace && open && len(d.start) > 0
	d.recheckAt = d.next
	return d, nil
}

// isTooLate reports whether a slot that is overdue by the given duration may no longer start.
func (r scheduleRow) isTooLate(by time.Duration) bool {
	limit := r.tooLate
	if limit == 0 && r.missed == schedule.Skip {
		limit = skipGrace
	}
	return limit > 0 && by > limit
}

func tooLateReason(by time.Duration) string {
	return fmt.Sprintf("too late to start: overdue by %v", by.Round(time.Second))
}
