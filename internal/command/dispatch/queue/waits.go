package queue

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/store/bulk"
	"github.com/daybook-go/daybook/internal/store/diagnostic"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// Waits summarizes the queue.
type Waits struct {
	// Groups are ordered by type, tenant and cause.
	Groups []Group
	// Total is the number of commands. It is an estimate if a group is partial.
	Total int64
}

// Group describes the commands of one lane that wait for one cause. It includes the commands that follow them in their
// keys, so its cause is never ForEarlier.
type Group struct {
	Lane
	Cause Cause
	// Count is a lower bound if Partial is set. The other fields then describe the commands that are due first.
	Count   int64
	Partial bool
	// Oldest and Newest are when the oldest and the newest command were accepted.
	Oldest, Newest time.Time

	// Failing counts the commands that have failed attempts, the first at FailingSince. Failures is the most attempts
	// of any. Reason is the latest error, which may quote a payload.
	Failing, Failures int
	FailingSince      time.Time
	Reason            string

	// PausedAt and OpenedAt are zero unless the type is paused, or the lane's breaker is open.
	PausedAt, OpenedAt time.Time
	// Concurrency and PerSecond are the bounds of the type's limit, or 0.
	Concurrency int
	PerSecond   float64
}

// The lanes share maxSampled rows for each of their lines, but each gets at least minSampled.
const maxSampled, minSampled = 10_000, 10

// ReadWaits summarizes the queue. Its cost depends on the number of lanes, and not on that of commands. In a transaction,
// it changes the planner's settings.
func (t Table) ReadWaits(ctx context.Context, db pgsql.DB) (w Waits, err error) {
	b := &pgx.Batch{}
	b.Queue(`SELECT ` + pgsql.IndexScansSQL + `, ` + pgsql.NoBitmapScanSQL)
	b.Queue(t.sql(waitsSQL), maxSampled, minSampled).Query(func(rows pgx.Rows) (err error) {
		w.Groups, err = bulk.Collect(rows, func(g *Group) []any {
			return []any{&g.Type, &g.Tenant, &g.Cause, &g.Count, &g.Partial, &g.Oldest, &g.Newest, &g.Failing, &g.Failures, &g.FailingSince, &g.Reason,
				&g.PausedAt, &g.OpenedAt, &g.Concurrency, &g.PerSecond}
		})
		return err
	})
	if err := db.SendBatch(ctx, b).Close(); err != nil {
		return Waits{}, err
	}
	var partial bool
	for _, g := range w.Groups {
		w.Total += g.Count
		partial = partial || g.Partial
	}
	if partial {
		var estimate int64
		var sources diagnostic.Sources
		if err = sources.Probe(ctx, db); err == nil {
			err = db.QueryRow(ctx, t.sql(sources.Adapt(estimateSQL))).Scan(&estimate)
		}
		w.Total = max(w.Total, estimate)
	}
	return w, err
}

// estimateSQL prefers the running statistics, which a standby lacks, to those of the last vacuum.
const estimateSQL = `
SELECT coalesce(nullif(pg_stat_get_live_tuples(c.oid), 0), c.reltuples::bigint) FROM pg_class c WHERE c.oid = '{schema}.queued_commands'::regclass`

// In waitsSQL, h is the first command of a key, and k is that command or one behind it.
var waitsSQL = `
WITH lanes AS MATERIALIZED (
  SELECT l.type, l.owner, l.opened_at, l.retries_at, ` + suspendedSQL("l.owner") + ` AS suspended, greatest($1::int / count(*) OVER (), $2::int) AS most
    FROM {schema}.command_lanes l)
SELECT l.type, l.owner, g.cause, g.n, g.partial, g.oldest, g.newest, g.failing, g.failures, g.failing_since,
       coalesce((SELECT left(o.reason, 1000) FROM {schema}.operations o WHERE o.id = g.failed_last), ''),
       t.paused_at, l.opened_at, coalesce(t.concurrency, 0), coalesce(t.per_second, 0)
  FROM lanes l
  LEFT JOIN LATERAL (SELECT t.paused_at, t.handled_at, t.concurrency, t.per_second FROM {schema}.command_types t WHERE t.type = l.type LIMIT 1) t ON true,
  LATERAL (
    SELECT s.cause, count(*) AS n, bool_or(s.nth > l.most) AS partial, min(s.recorded_at) AS oldest, max(s.recorded_at) AS newest,
           count(s.failing_since)::int AS failing, max(s.failures) AS failures, min(s.failing_since) AS failing_since,
           (array_agg(s.id ORDER BY s.changed_at DESC) FILTER (WHERE s.failures > 0))[1] AS failed_last
      FROM generate_series(0, 4) line(n), LATERAL (
        SELECT s.*, row_number() OVER () AS nth FROM (
          SELECT h.cause, k.* FROM (
            SELECT ` + causeSQL("l.suspended") + ` AS cause, q.key, q.position, q.behind, q.id, q.recorded_at, q.changed_at, q.failures, q.failing_since
              FROM {schema}.queued_commands q WHERE q.type = l.type AND q.owner = l.owner AND q.line = line.n::smallint AND q.due_at IS NOT NULL
             ` + firstDueSQL + ` LIMIT l.most + 1) h, LATERAL (
            SELECT h.id, h.recorded_at, h.changed_at, h.failures, h.failing_since
            UNION ALL
            (SELECT q.id, q.recorded_at, q.changed_at, q.failures, q.failing_since FROM {schema}.queued_commands q
              WHERE (SELECT NOT h.behind) AND (q.due_at IS NULL) IS TRUE AND ` + afterSQL("h.key", "h.position") + ` LIMIT l.most)) k
           LIMIT l.most + 1) s) s
     GROUP BY s.cause) g
 ORDER BY l.type, l.owner, g.cause`
