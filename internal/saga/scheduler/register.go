package scheduler

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
	"github.com/daybook-go/daybook/internal/worker/jobtimer"
	"github.com/daybook-go/daybook/internal/worker/timers"
)

// localSchedule is a schedule that this process defines.
type localSchedule struct {
	key
	job *worker
}

const schedulesPerTx = 1000

// Refresh reloads the tenants of the jobs and creates the missing schedules at once. A running Runner does that every
// Config.Refresh.
func (r *Runner) Refresh(ctx context.Context) error { return r.refresh(ctx, false) }

// refresh reloads the tenants, and ensures that each local schedule has a row and a tick. A process overwrites the
// stored definition of a schedule only once, so that processes with different definitions do not keep overwriting each other.
func (r *Runner) refresh(ctx context.Context, first bool) error {
	r.refreshing.Lock()
	defer r.refreshing.Unlock()
	served, err := r.servedTenants(ctx)
	if err != nil {
		return err
	}
	all := r.localSchedules(ctx, served)
	errs := []error{r.markSeen(ctx)}
	for _, w := range r.jobs {
		if first {
			w.defined = w.tenants
		} else {
			errs = append(errs, r.defineNewTenants(ctx, w))
		}
	}
	for list := range slices.Chunk(all, schedulesPerTx) {
		need := list
		if !first {
			var err error
			if need, err = r.markListed(ctx, list); err != nil {
				errs = append(errs, err)
				continue
			}
		}
		errs = append(errs, r.define(ctx, need, first))
	}
	return errors.Join(errs...)
}

var errNoTenants = errors.New("EveryTenant: the store has no tenants: set daybook.Config.Tenants, or list them with Job.Tenants")

// servedTenants returns the sorted tenants that may have schedules, or nil if any may. Paused tenants keep theirs.
func (r *Runner) servedTenants(ctx context.Context) (served []string, err error) {
	if !slices.ContainsFunc(r.jobs, func(w *worker) bool { return w.Tenants != nil || w.EveryTenant }) {
		return nil, nil
	}
	if err := r.life.DB(r.pool).QueryRow(ctx, r.sql(servedSQL)).Scan(&served); err != nil {
		return nil, fmt.Errorf("schedule: list the store's tenants: %w", err)
	}
	if n := slices.IndexFunc(r.jobs, func(w *worker) bool { return w.EveryTenant }); n >= 0 && served == nil {
		return nil, fmt.Errorf("schedule: job %q: %w", r.jobs[n].Name, errNoTenants)
	}
	return served, nil
}

// localSchedules reloads the tenants and returns this process's schedules, sorted by key.
func (r *Runner) localSchedules(ctx context.Context, served []string) []localSchedule {
	var all []localSchedule
	for _, w := range r.jobs {
		if w.Tenants == nil && !w.EveryTenant {
			all = append(all, localSchedule{key{w.Name, ""}, w})
			continue
		}
		w.refreshTenants(ctx, r, served)
		for tenant := range w.tenants {
			all = append(all, localSchedule{key{w.Name, tenant}, w})
		}
	}
	slices.SortFunc(all, func(a, b localSchedule) int { return a.compare(b.key) })
	return all
}

// refreshTenants calls Job.Tenants, and logs and skips invalid tenants. If the call fails, the previous tenants remain.
func (w *worker) refreshTenants(ctx context.Context, r *Runner, served []string) {
	tenants, err := served, error(nil)
	if !w.EveryTenant {
		tenants, err = w.Job.Tenants(ctx)
	}
	if err != nil {
		if ctx.Err() == nil {
			r.cfg.Logger.Warn("listing tenants failed; keeping the previous list", "job", w.Name, "error", err.Error())
		}
		return
	}
	set := make(map[string]bool, len(tenants))
	var absent []string
	for _, tenant := range tenants {
		if err := checkTenant(tenant); err != nil {
			r.cfg.Logger.Error("skipping an invalid tenant", "job", w.Name, "error", err.Error())
			continue
		}
		if _, found := slices.BinarySearch(served, tenant); found || served == nil {
			set[tenant] = true
		} else {
			absent = append(absent, tenant)
		}
	}
	if len(absent) > w.absent { // no warning, because they may be on another shard
		r.cfg.Logger.Info("the job does not fire here for tenants that this store does not serve", "job", w.Name, "tenants", len(absent), "first", absent[0])
	}
	w.absent = len(absent)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.tenants = set
}

// markSeen records that the jobs are still defined, but no longer for the tenants that they have lost.
func (r *Runner) markSeen(ctx context.Context) error {
	b := &pgx.Batch{}
	for _, w := range r.jobs {
		tenants := []string{""}
		if w.Tenants != nil || w.EveryTenant {
			if w.tenants == nil {
				continue
			}
			tenants = slices.AppendSeq([]string{}, maps.Keys(w.tenants))
		}
		b.Queue(r.sql(unlistSQL), w.Name, tenants)
		b.Queue(r.sql(seenSQL), w.Name, r.cfg.now())
	}
	if b.Len() == 0 {
		return nil
	}
	return r.sendMarks(ctx, b)
}

// sendMarks runs the statements of markSeen or markListed.
func (r *Runner) sendMarks(ctx context.Context, b *pgx.Batch) error {
	err := pgx.BeginTxFunc(ctx, r.life.DB(r.pool), shortLockTx, func(tx pgx.Tx) error { return tx.SendBatch(ctx, b).Close() })
	if err != nil {
		return fmt.Errorf("schedule: mark schedules as seen: %w", err)
	}
	return nil
}

// markListed records that the schedules are defined. It returns those that need repair, because the row or the tick is
// missing, or the tick is set too late.
func (r *Runner) markListed(ctx context.Context, list []localSchedule) ([]localSchedule, error) {
	jobs, tenants := columns(list)
	b := &pgx.Batch{}
	b.Queue(r.sql(markListedSQL), jobs, tenants, r.cfg.now())
	if err := r.sendMarks(ctx, b); err != nil {
		return nil, err
	}
	rows, _ := r.life.DB(r.pool).Query(ctx, r.sql(needRepairSQL), jobs, tenants, jobtimer.TickQueue)
	ordinals, err := pgx.CollectRows(rows, pgx.RowTo[int])
	if err != nil {
		return nil, fmt.Errorf("schedule: find missing timers: %w", err)
	}
	need := make([]localSchedule, len(ordinals))
	for i, n := range ordinals {
		need[i] = list[n-1]
	}
	return need, nil
}

// define writes the rows and ticks of schedules. It overwrites existing rows only if redefine is set. A new schedule
// starts at its first slot after now.
func (r *Runner) define(ctx context.Context, list []localSchedule, redefine bool) error {
	if len(list) == 0 {
		return nil
	}
	jobs, tenants := columns(list)
	err := pgx.BeginTxFunc(ctx, r.life.DB(r.pool), shortLockTx, func(tx pgx.Tx) error {
		// Serialize definitions. Otherwise, if two processes add a schedule at once, one could set a tick that is later
		// than the slot that the other stored.
		if _, err := tx.Exec(ctx, `SELECT pg_advisory_xact_lock($1)`, pgsql.LockKey("daybook schedules\x00"+r.cfg.Schema)); err != nil {
			return err
		}
		stored, now, err := r.lockRows(ctx, tx, jobs, tenants)
		if err != nil {
			return err
		}
		open, err := r.openSlots(ctx, tx, jobs, tenants)
		if err != nil {
			return err
		}
		b := &pgx.Batch{}
		var settings []timers.Setting
		for _, s := range list {
			old, exists := stored[s.key]
			c := s.job.calendar.forTenant(s.job.Name, s.tenant)
			zone := c.zone.String()
			next := old.next
			former := old.former
			switch {
			case !exists:
				next, err = c.next(now)
			case redefine && (old.expression != s.job.Cron || old.zone != zone):
				next, former, err = r.changeCalendar(old, c, now, open[s.key])
			}
			if err != nil {
				return err
			}
			if !exists || redefine {
				encoded, err := json.Marshal(former)
				if err != nil {
					return err
				}
				b.Queue(r.sql(defineSQL), s.job.Name, s.tenant, s.job.Cron, zone, string(s.job.Missed), string(s.job.Overlap), s.job.TooLate, next, now, string(encoded))
			}
			settings = append(settings, tickTimer(s.key, next))
		}
		timers.Set(b, r.cfg.Schema, r.cfg.now(), settings)
		return tx.SendBatch(ctx, b).Close()
	})
	if err != nil {
		return fmt.Errorf("schedule: register: %w", err)
	}
	r.ticks.Wake()
	return nil
}

// lockRows locks schedules in key order. It returns their rows and the time after it acquired the locks.
func (r *Runner) lockRows(ctx context.Context, tx pgx.Tx, jobs, tenants []string) (map[key]scheduleRow, time.Time, error) {
	rows, _ := tx.Query(ctx, r.sql(lockSQL), jobs, tenants)
	all := map[key]scheduleRow{}
	var s scheduleRow
	_, err := pgx.ForEachRow(rows, []any{&s.job, &s.tenant, &s.expression, &s.zone, &s.missed, &s.overlap, &s.tooLate, &s.next, &s.last, &s.seen, &s.held, &s.former}, func() error {
		s.next = s.next.UTC()
		all[key{s.job, s.tenant}] = s
		s.former = nil // the next row must not share the slice
		return nil
	})
	if err != nil {
		return nil, time.Time{}, err
	}
	var now time.Time
	err = tx.QueryRow(ctx, `SELECT coalesce($1::timestamptz, clock_timestamp())`, r.cfg.now()).Scan(&now)
	return all, now.UTC(), err
}

var (
	servedSQL = `
SELECT CASE WHEN ` + tenantsql.HasTenantsSQL + `
       THEN ARRAY(` + tenantsql.InStateSQL(tenancy.Active, tenancy.Suspended, tenancy.Draining) + ` ORDER BY name) END`

	lockSQL = `
SELECT s.job, s.tenant, s.expression, s.zone, s.missed, s.overlap, s.too_late, s.next_slot, s.last_slot, ` + seenAtSQL + `, s.held_slot, s.former_calendars
  FROM unnest($1::text[], $2::text[]) AS k(job, tenant) JOIN {schema}.schedules s ON s.job = k.job AND s.tenant = k.tenant
 ORDER BY s.job, s.tenant FOR UPDATE OF s`

	defineSQL = `
INSERT INTO {schema}.schedules AS s (job, tenant, expression, zone, missed, overlap, too_late, next_slot, seen_at, listed, former_calendars)
VALUES ($1, $2, $3, $4, $5, $6, $7, $8, $9, true, nullif($10::text, 'null')::jsonb)
ON CONFLICT (job, tenant) DO UPDATE SET expression = excluded.expression, zone = excluded.zone, missed = excluded.missed, overlap = excluded.overlap,
       too_late = excluded.too_late, seen_at = greatest(s.seen_at, excluded.seen_at), listed = true, former_calendars = excluded.former_calendars,
       next_slot = CASE WHEN s.expression = excluded.expression AND s.zone = excluded.zone THEN s.next_slot ELSE excluded.next_slot END`

	seenAtSQL = jobtimer.SeenSQL("{schema}.schedules")

	// These statements skip rows that a decision has locked. The next refresh updates them.
	unlistSQL = `
UPDATE {schema}.schedules s SET listed = false, seen_at = ` + seenAtSQL + ` WHERE s.job = $1 AND s.tenant IN (
  SELECT x.tenant FROM {schema}.schedules x WHERE x.job = $1 AND x.listed AND x.tenant IN (
    SELECT y.tenant FROM {schema}.schedules y WHERE y.job = $1 AND y.listed EXCEPT SELECT unnest($2::text[])) FOR UPDATE SKIP LOCKED)`
	seenSQL = `
WITH n AS MATERIALIZED (SELECT coalesce($2::timestamptz, clock_timestamp()) AS now),
old AS MATERIALIZED (
  SELECT s.tenant, n.now FROM n, (` + jobtimer.FirstListedSQL("{schema}.schedules", "$1") + `) k JOIN {schema}.schedules s ON s.job = $1 AND s.tenant = k.tenant
   WHERE s.seen_at < n.now - interval '50 seconds' FOR UPDATE OF s SKIP LOCKED)
UPDATE {schema}.schedules s SET seen_at = old.now FROM old WHERE s.job = $1 AND s.tenant = old.tenant`
	markListedSQL = `
WITH n AS MATERIALIZED (SELECT coalesce($3::timestamptz, clock_timestamp()) AS now),
old AS MATERIALIZED (
  SELECT s.job, s.tenant, n.now FROM n, unnest($1::text[], $2::text[]) AS k(job, tenant) JOIN {schema}.schedules s ON s.job = k.job AND s.tenant = k.tenant
   WHERE s.listed IS NOT TRUE ORDER BY s.job, s.tenant FOR UPDATE OF s SKIP LOCKED)
UPDATE {schema}.schedules s SET listed = true, seen_at = greatest(s.seen_at, old.now) FROM old WHERE s.job = old.job AND s.tenant = old.tenant`

	needRepairSQL = `
SELECT k.nth::int FROM unnest($1::text[], $2::text[]) WITH ORDINALITY AS k(job, tenant, nth)
  LEFT JOIN {schema}.schedules s ON s.job = k.job AND s.tenant = k.tenant
  LEFT JOIN {schema}.timers t ON t.queue = $3 AND t.name = k.job || '/' || k.tenant
 WHERE s.job IS NULL OR t.name IS NULL OR t.owner = '' AND t.due_at > s.next_slot + interval '10 seconds'`
)
