package schedule

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/pg/pgsql"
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

// Summarize counts the store's schedules, and lists those that need an operator's attention.
func Summarize(ctx context.Context, db DB, options ...Option) (Summary, error) {
	var s Summary
	o := applyOptions(options)
	rows, err := db.Query(ctx, pgsql.Expand(summarySQL, o.schema), o.tenant, o.limit, orphanAfter, lateAfter)
	if err != nil {
		return s, fmt.Errorf("schedule: summary: %w", err)
	}
	var t Trouble
	var job *string // NULL in the single row that is returned if no schedule is troubled
	var seen, failed *time.Time
	var all int
	columns := []any{&s.Schedules, &s.Late, &s.Failed, &all, &job, &t.Tenant, &t.Late, &t.Open, &seen, &t.Orphaned, &failed, &t.Error}
	_, err = pgx.ForEachRow(rows, columns, func() error {
		if job != nil {
			t.Job, t.Seen, t.Failed = *job, utc(seen), utc(failed)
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

const summarySQL = `
WITH looked AS (
  SELECT s.job, s.tenant, s.seen_at, s.seen_at < now.now - $3::interval AS orphaned, o.begun,
         now.now - least(s.next_slot, o.waits) > $4::interval AS is_late,
         greatest(extract(epoch FROM now.now - least(s.next_slot, o.waits)), 0) * interval '1 second' AS late,
         coalesce(e.state = 'failed', false) AS has_failed, e.slot, e.error
    FROM {schema}.schedules s
   CROSS JOIN (SELECT clock_timestamp() AS now) now
   CROSS JOIN LATERAL (
         SELECT min(f.slot) FILTER (WHERE f.state = 'waiting') AS waits, coalesce(bool_or(f.state <> 'waiting'), false) AS begun
           FROM {schema}.schedule_firings f WHERE f.job = s.job AND f.tenant = s.tenant AND f.ended_at IS NULL) o
    LEFT JOIN LATERAL (
         SELECT f.slot, f.state, f.error FROM {schema}.schedule_firings f
          WHERE f.job = s.job AND f.tenant = s.tenant AND f.state IN ('done', 'failed') ORDER BY f.slot DESC LIMIT 1) e ON true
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
