package schedule

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/store/bulk"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
	"github.com/daybook-go/daybook/internal/worker/jobtimer"
)

// DB is a pool, a connection or a transaction.
type DB interface {
	Query(ctx context.Context, sql string, args ...any) (pgx.Rows, error)
}

// Record describes the firing of one slot.
type Record struct {
	Job, Tenant string
	Slot        time.Time
	// State is "waiting" (for a process), "running" or "retrying" while the firing is open. Its final state is "done",
	// "failed" (no attempts left), "missed" (never started) or "replaced" (by a later slot).
	State string
	// Attempts counts the started attempts. Failures counts those that failed or whose process crashed.
	Attempts, Failures int
	// Error is the error of the last failed attempt, or the reason why the slot was missed or replaced.
	Error string
	// Owner identifies the process that ran the last attempt.
	Owner              string
	StartedAt, EndedAt time.Time // zero if the firing has not started, or has not ended
}

// Option configures [History], [List] and [Summarize].
type Option func(*readOptions)

type readOptions struct {
	schema              string
	tenant              *string
	limit               int
	fromJob, fromTenant string
	before              *time.Time
}

// InSchema names the PostgreSQL schema of the store. Default "daybook".
func InSchema(schema string) Option { return func(r *readOptions) { r.schema = schema } }

// OfTenant restricts the result to one tenant. Default: all tenants.
func OfTenant(tenant string) Option { return func(r *readOptions) { r.tenant = &tenant } }

// AtMost limits the number of results. Default 100.
func AtMost(n int) Option { return func(r *readOptions) { r.limit = n } }

// From makes [List] start at the schedule of job and tenant, or at the next one. Use it for paging.
func From(job, tenant string) Option {
	return func(r *readOptions) { r.fromJob, r.fromTenant = job, tenant }
}

// Before makes [History] return only earlier slots. Use it with [OfTenant] for paging.
func Before(slot time.Time) Option { return func(r *readOptions) { r.before = &slot } }

func applyOptions(options []Option) readOptions {
	r := readOptions{schema: pgsql.DefaultSchema, limit: 100}
	for _, o := range options {
		o(&r)
	}
	return r
}

// History returns the firings of a job, latest slot first, including missed slots. Firings are deleted when Config.Keep
// has passed since their end.
func History(ctx context.Context, db DB, job string, options ...Option) ([]Record, error) {
	o := applyOptions(options)
	rows, err := db.Query(ctx, pgsql.Expand(historySQL, o.schema), job, o.tenant, o.limit, o.before)
	if err != nil {
		return nil, fmt.Errorf("schedule: history of %s: %w", job, err)
	}
	list, err := bulk.Collect(rows, func(r *Record) []any {
		r.Job = job
		return []any{&r.Tenant, &r.Slot, &r.State, &r.Attempts, &r.Failures, &r.Error, &r.Owner, &r.StartedAt, &r.EndedAt}
	})
	if err != nil {
		return nil, fmt.Errorf("schedule: history of %s: %w", job, err)
	}
	return list, nil
}

// Schedule is the stored state of a job, or of one tenant of a job.
type Schedule struct {
	Job, Tenant string
	Cron, Zone  string // as defined in the Job
	Missed      Missed
	Overlap     Overlap
	// Next is the next slot. Overdue is how long it has been due, by the database's clock. A slot is overdue while it
	// waits for an earlier firing, or while no runner is active.
	Next    time.Time
	Overdue time.Duration
	// Open counts the firings that are waiting, running or retrying. Last is the latest slot that has a firing, or
	// zero.
	Open int
	Last time.Time
	// Seen is when a process last recorded that it defines the job. Orphaned is set if that was over five minutes ago.
	// An orphaned schedule keeps its state and does not fire. It resumes when a process defines the job again.
	Seen     time.Time
	Orphaned bool
	// Paused is set while `daybook schedule pause` holds the schedule. Next can then lie in the past, and is not overdue.
	Paused bool
}

// List returns the store's schedules, ordered by job and tenant.
func List(ctx context.Context, db DB, options ...Option) ([]Schedule, error) {
	o := applyOptions(options)
	rows, err := db.Query(ctx, pgsql.Expand(listSQL, o.schema), o.tenant, o.limit, jobtimer.OrphanAfter, o.fromJob, o.fromTenant)
	if err != nil {
		return nil, fmt.Errorf("schedule: list: %w", err)
	}
	list, err := bulk.Collect(rows, func(s *Schedule) []any {
		return []any{&s.Job, &s.Tenant, &s.Cron, &s.Zone, &s.Missed, &s.Overlap, &s.Next, &s.Overdue, &s.Last, &s.Seen, &s.Orphaned, &s.Paused, &s.Open}
	})
	if err != nil {
		return nil, fmt.Errorf("schedule: list: %w", err)
	}
	return list, nil
}

var (
	// pausedSQL holds for a schedule s whose tenant is paused. A schedule that is paused itself needs no condition,
	// because its next_slot lies far ahead.
	pausedSQL = `s.tenant IN (` + tenantsql.ExceptSQL(tenancy.Active) + `)`

	historySQL = `
SELECT tenant, slot, state, attempt, failures, error, owner, started_at, ended_at FROM {schema}.schedule_firings
 WHERE job = $1 AND ($2::text IS NULL OR tenant = $2) AND slot < coalesce($4::timestamptz, 'infinity')
 ORDER BY slot DESC, tenant LIMIT $3::int`

	listSQL = `
SELECT s.job, s.tenant, s.expression, s.zone, s.missed, s.overlap, coalesce(s.held_slot, s.next_slot),
       CASE WHEN ` + pausedSQL + ` THEN '0' ELSE greatest(extract(epoch FROM clock_timestamp() - s.next_slot), 0) * interval '1 second' END,
       s.last_slot, ` + jobtimer.SeenSQL("{schema}.schedules") + `, ` + jobtimer.SeenSQL("{schema}.schedules") + ` < clock_timestamp() - $3::interval, s.held_slot IS NOT NULL,
       (SELECT count(*) FROM {schema}.schedule_firings f WHERE f.job = s.job AND f.tenant = s.tenant AND f.ended_at IS NULL)::int
  FROM {schema}.schedules s WHERE ($1::text IS NULL OR s.tenant = $1) AND (s.job, s.tenant) >= ($4::text, $5::text)
 ORDER BY s.job, s.tenant LIMIT $2::int`
)

// lateAfter is how long a slot may be overdue before its schedule counts as late. A healthy runner needs at most one
// poll.
const lateAfter = 30 * time.Second

// Summary describes the health of a store's schedules.
type Summary struct {
	// Schedules counts all schedules, Late those that are late, and Failed those whose last firing failed.
	Schedules, Late, Failed int
	// Troubled lists the late and failed schedules, most overdue first. More counts those that [AtMost] left out.
	Troubled []Trouble
	More     int
}

// Trouble describes a schedule that is late, or whose last firing failed with no attempts left.
type Trouble struct {
	Job, Tenant string
	// Late is how long a slot has been overdue without starting, by the database's clock, or zero up to 30 seconds.
	// Either the slot has no firing yet, or no process that defines the job has a free worker.
	Late time.Duration
	// Open reports whether an earlier firing has started and not ended. With [Forbid], the slot waits for that firing.
	Open bool
	// Seen and Orphaned are as in [Schedule].
	Seen     time.Time
	Orphaned bool
	// Failed is the slot of the last completed firing if it failed, and Error is its error. Otherwise both are zero.
	Failed time.Time
	Error  string
}

// Summarize counts the store's schedules, and lists those that need an operator's attention. The schedule of a
// suspended or moving tenant is neither late nor failed, because it cannot run until the tenant is served again.
func Summarize(ctx context.Context, db DB, options ...Option) (Summary, error) {
	var s Summary
	o := applyOptions(options)
	rows, err := db.Query(ctx, pgsql.Expand(summarySQL, o.schema), o.tenant, o.limit, jobtimer.OrphanAfter, lateAfter)
	if err != nil {
		return s, fmt.Errorf("schedule: summary: %w", err)
	}
	var t Trouble
	var job *string // NULL in the single row that is returned if no schedule is troubled
	var all int
	columns := bulk.Into(&s.Schedules, &s.Late, &s.Failed, &all, &job, &t.Tenant, &t.Late, &t.Open, &t.Seen, &t.Orphaned, &t.Failed, &t.Error)
	_, err = pgx.ForEachRow(rows, columns, func() error {
		if job != nil {
			t.Job = *job
			s.Troubled = append(s.Troubled, t)
		}
		return nil
	})
	if err != nil {
		return Summary{}, fmt.Errorf("schedule: summary: %w", err)
	}
	s.More = all - len(s.Troubled)
	return s, nil
}

var summarySQL = `
WITH looked AS (
  SELECT s.job, s.tenant, ` + jobtimer.SeenSQL("{schema}.schedules") + ` AS seen_at, ` + jobtimer.SeenSQL("{schema}.schedules") + ` < now.now - $3::interval AS orphaned, o.begun,
         now.now - least(s.next_slot, o.waits) > $4::interval AND NOT ` + pausedSQL + ` AS is_late,
         greatest(extract(epoch FROM now.now - least(s.next_slot, o.waits)), 0) * interval '1 second' AS late,
         coalesce(e.state = 'failed', false) AND NOT ` + pausedSQL + ` AS has_failed, e.slot, e.error
    FROM {schema}.schedules s
   CROSS JOIN (SELECT clock_timestamp() AS now) now
   CROSS JOIN LATERAL (
         SELECT min(coalesce(f.requested_at, f.slot)) FILTER (WHERE f.state = 'waiting') AS waits, coalesce(bool_or(f.state <> 'waiting'), false) AS begun
           FROM {schema}.schedule_firings f WHERE f.job = s.job AND f.tenant = s.tenant AND f.ended_at IS NULL) o
    LEFT JOIN LATERAL (` + jobtimer.LastRunSQL(`
         SELECT f.slot, f.state, f.error, f.requested_at, f.ended_at FROM {schema}.schedule_firings f
          WHERE f.job = s.job AND f.tenant = s.tenant AND f.state IN ('done', 'failed')`) + `) e ON true
   WHERE $1::text IS NULL OR s.tenant = $1)
SELECT n.schedules, n.late, n.failed, n.troubled, t.job, coalesce(t.tenant, ''), coalesce(t.late, interval '0'), coalesce(t.begun, false), t.seen_at,
       coalesce(t.orphaned, false), t.slot, coalesce(t.error, '')
  FROM (SELECT count(*)::int AS schedules, count(*) FILTER (WHERE is_late)::int AS late, count(*) FILTER (WHERE has_failed)::int AS failed,
               count(*) FILTER (WHERE is_late OR has_failed)::int AS troubled FROM looked) n
  LEFT JOIN (
       SELECT job, tenant, CASE WHEN is_late THEN late END AS late, begun, seen_at, orphaned,
              CASE WHEN has_failed THEN slot END AS slot, CASE WHEN has_failed THEN error END AS error
         FROM looked WHERE is_late OR has_failed
        ORDER BY CASE WHEN is_late THEN late END DESC NULLS LAST, job, tenant LIMIT $2::int) t ON true
 ORDER BY t.late DESC NULLS LAST, t.job, t.tenant`
