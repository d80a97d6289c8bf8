package progress

import (
	"context"
	"strconv"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/base/control"
	"github.com/daybook-go/daybook/internal/store/bulk"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/demand"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// Query selects consumers, and what to read of them. The statement uses only the tables consumers and segments, and those
// of the parts that are set. A role therefore needs no grant for the other parts.
type Query struct {
	Schema string
	// Names and Version select all consumers if they are zero.
	Names   []string
	Version int

	Builds, Blocked bool
	Lag             Lag
	// UpTo is the end of the log for the lag [Bounded].
	UpTo int64
}

// Read returns the selected consumers from one snapshot, ordered by name and version. Its statement is planned with its
// arguments, so that it skips old table partitions.
func Read(ctx context.Context, db demand.Querier, q Query) ([]Consumer, error) {
	sql, args := q.Statement()
	rows, err := db.Query(ctx, sql, append([]any{pgx.QueryExecModeExec}, args...)...)
	if err != nil {
		return nil, err
	}
	return Collect(rows)
}

// Statement returns the statement of [Read], for a caller that sends it in a batch. Pass its rows to [Collect].
func (q Query) Statement() (sql string, args []any) {
	bind := func(value any, sqlType string) string {
		args = append(args, value)
		return "$" + strconv.Itoa(len(args)) + "::" + sqlType
	}
	selected := "true"
	if len(q.Names) == 1 { // only an equality also restricts the joined tables
		selected = "consumer = " + bind(q.Names[0], "text")
	} else if len(q.Names) > 1 {
		selected = "consumer = ANY (" + bind(q.Names, "text[]") + ")"
	}
	if q.Version != 0 {
		selected += " AND version = " + bind(q.Version, "int")
	}
	var with, joins, upTo string
	build := `'', '', 0::bigint, false, NULL::timestamptz, NULL::timestamptz`
	lease := leaseColumns("g.expires_at")
	if q.Builds {
		build, lease = buildColumns, knownLeaseColumns
		joins += ` LEFT JOIN {schema}.projection_versions v USING (consumer, version)`
	}
	blocked := `0::bigint, 0::bigint, 0::bigint, NULL::timestamptz, NULL::timestamptz`
	if q.Blocked {
		with = `WITH blocked AS MATERIALIZED (
  SELECT consumer, version, partition, state, count(*) AS n, min(since) FILTER (WHERE NOT ` + control.IsBacklogKeySQL("sequence") + `) AS since
    FROM {schema}.parked WHERE ` + selected + ` GROUP BY 1, 2, 3, 4)`
		blocked = "b.*"
		joins += blockedJoin
	}
	if q.Lag == Bounded {
		upTo = bind(q.UpTo, "bigint")
	}
	return pgsql.Expand(with+`
SELECT statement_timestamp(), c.consumer, c.version, c.kind, c.source, c.state, c.reason, c.since, `+build+`,
       `+segmentColumns+`, `+lease+`, `+blocked+`, `+q.Lag.columns(upTo)+`
  FROM {schema}.consumers c LEFT JOIN {schema}.segments g USING (consumer, version)`+joins+`
 WHERE `+selected+` ORDER BY c.consumer, c.version, g.segment`, q.Schema), args
}

const (
	buildColumns = `coalesce(v.role, ''), coalesce(v.intent, ''), coalesce(v.target, 0), (v.seen_until > now()) IS TRUE,
       CASE WHEN isfinite(v.seen_until) THEN v.seen_until END,
       (SELECT max(o.retired_at) FROM {schema}.projection_versions o WHERE o.consumer = c.consumer)`

	segmentColumns = `g.segment IS NOT NULL, coalesce(g.segment, 0), coalesce(g.first_partition, 0), coalesce(g.last_partition, 0),
       coalesce(g.floor, 0), CASE WHEN isfinite(g.committed_at) THEN g.committed_at END, coalesce(g.owner, '')`

	blockedJoin = `, LATERAL (
    SELECT coalesce(sum(k.n) FILTER (WHERE k.state = 'retrying'), 0)::bigint, coalesce(sum(k.n) FILTER (WHERE k.state = 'parked'), 0)::bigint,
           coalesce(sum(k.n) FILTER (WHERE k.state = 'draining'), 0)::bigint, min(k.since), min(k.since) FILTER (WHERE k.state = 'parked')
      FROM blocked k WHERE k.consumer = c.consumer AND k.version = c.version AND k.partition BETWEEN g.first_partition AND g.last_partition) b`
)

func leaseColumns(expiry string) string {
	return `(` + expiry + ` > statement_timestamp()) IS TRUE, CASE WHEN isfinite(g.expires_at) THEN ` + expiry + ` END`
}

// knownLeaseColumns end a lease with the sessions of its owner, as the reports of processes do. That reads pg_locks, so
// only the status pays for it.
var knownLeaseColumns = leaseColumns(`CASE WHEN ` + registry.SessionEndedSQL("g.owner") + ` THEN least(g.expires_at, statement_timestamp()) ELSE g.expires_at END`)

// Collect reads and closes the rows of [Query.Statement].
func Collect(rows pgx.Rows) (all []Consumer, err error) {
	var c Consumer
	var s Segment
	var hasSegment bool
	var owner string
	_, err = pgx.ForEachRow(rows, bulk.Into(
		&c.At, &c.Name, &c.Version, &c.Kind, &c.Source, &c.State, &c.Reason, &c.Since,
		&c.Build.Role, &c.Build.Intent, &c.Build.Target, &c.Build.Deployed, &c.Build.SeenUntil, &c.Build.switchedAt,
		&hasSegment, &s.Number, &s.FirstPartition, &s.LastPartition, &s.Checkpoint, &s.CommittedAt, &owner, &s.Leased, &s.ExpiresAt,
		&s.Blocked.Retrying, &s.Blocked.Parked, &s.Blocked.Draining, &s.Blocked.Since, &s.Blocked.ParkedSince, &s.Oldest, &s.Newest,
	), func() error {
		if n := len(all); n == 0 || all[n-1].Name != c.Name || all[n-1].Version != c.Version {
			all = append(all, c)
		}
		if hasSegment {
			all[len(all)-1].add(s, owner)
		}
		return nil
	})
	return all, err
}

// add appends s, with the fields that derive from the column owner.
func (c *Consumer) add(s Segment, owner string) {
	if s.Leased && registry.IsWorker(owner) {
		s.Worker = owner
	} else if registry.NoteOf(owner) == registry.Retired {
		s.Retirement = owner
	}
	s.Outdated = owner == registry.NeedsNewerCode
	s.NoWorkerSince = c.noWorkerSince(s)
	c.Segments = append(c.Segments, s)
}
