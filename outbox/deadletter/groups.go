package deadletter

import (
	"context"
	"fmt"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/store/bulk"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

const (
	// Counting takes time in proportion to the count, so it stops at maxCount for each group. If there are many
	// groups, they share countBudget, but each is counted up to minCount.
	maxCount    = 10_000
	countBudget = 100_000
	minCount    = 10
	// maxGroups is the maximum number of groups that one query scans.
	maxGroups = 10_000
)

// Group summarizes the open dead letters of a consumer that have the same cause.
type Group struct {
	Fingerprint string `json:"fingerprint"`
	Consumer    string `json:"consumer"`
	Version     int    `json:"version"`
	// Letters is the number of dead letters. More is set if counting stopped at that number.
	Letters int64 `json:"letters"`
	More    bool  `json:"more"`
	// Oldest and Newest are the earliest and latest LastFailedAt in the group.
	Oldest time.Time `json:"oldest"`
	Newest time.Time `json:"newest"`
	// Example is the dead letter that failed most recently. Type and Error are taken from it.
	Example uuid.UUID `json:"example"`
	Type    string    `json:"type"`
	Error   string    `json:"error"`
}

// Groups groups the open dead letters by cause, and returns the largest groups first. f may set Consumer, Version,
// Fingerprint, Since, Until and Limit. Its other fields are rejected, because the group index does not cover them.
//
// To stay fast with millions of dead letters, Groups counts at most 10,000 per group, and fewer if there are more than
// ten groups. It scans only the first 10,000 groups, ordered by consumer, version and fingerprint.
func (l *Letters) Groups(ctx context.Context, f Filter) ([]Group, error) {
	if err := f.validate(); err != nil {
		return nil, err
	}
	if f.Tenant != "" || f.Topic != "" || f.Sequence != "" || f.Type != "" || f.Kind != "" || f.After != "" || f.State != "" && f.State != Open {
		return nil, check.Invalid("Filter", f.String(), "has conditions that Groups does not support",
			"filter by consumer, version, group, since and until only, or use List")
	}
	return read(ctx, l, "groups", func(tx pgx.Tx) ([]Group, error) {
		if _, err := tx.Exec(ctx, groupsPlanSQL); err != nil {
			return nil, err
		}
		sql, args := f.groupsSQL()
		rows, _ := tx.Query(ctx, l.sql(sql), args...)
		return bulk.Collect(rows, func(g *Group) []any {
			return []any{&g.Consumer, &g.Version, &g.Fingerprint, &g.Letters, &g.More, &g.Oldest, &g.Newest, &g.Example, &g.Type, &g.Error}
		})
	})
}

// groupsPlanSQL makes the planner use the group index. Any other plan would read and sort all dead letters.
const groupsPlanSQL = `SELECT ` + pgsql.IndexOrderSQL + `, ` + pgsql.NoIncrementalSortSQL

// groupsSQL skips through the group index from one group to the next, and counts with index-only scans. It reads one
// full row for each group that it returns.
func (f Filter) groupsSQL() (string, []any) {
	// q.Indexed is the condition that finds the first group. q.Residual selects the dead letters within a group.
	q := Filter{Consumer: f.Consumer, Version: f.Version, Since: f.Since, Until: f.Until}.query()
	q.Residual = append(q.Residual, isOpen, "l.consumer = g.consumer", "l.version = g.version", "l.fingerprint = g.fingerprint")
	// sameConsumer ends the recursion at the first group of another consumer. It is applied after the index lookup.
	// Inside the lookup, it would make every step scan from the consumer's first dead letter.
	sameConsumer := q.Bind(" AND %s::text IN ('', n.consumer) AND %s::int IN (0, n.version)", f.Consumer, f.Version)
	wanted, limit := q.Bind("%s::text IN ('', g.fingerprint)", f.Fingerprint), q.Bind("%s", f.limit())
	return fmt.Sprintf(`
WITH RECURSIVE every AS (
  (SELECT l.consumer, l.version, l.fingerprint, 1 AS nth FROM {schema}.letters l WHERE %[1]s
    ORDER BY l.consumer, l.version, l.fingerprint LIMIT 1)
  UNION ALL
  SELECT n.consumer, n.version, n.fingerprint, g.nth + 1
    FROM every g, LATERAL (
      SELECT l.consumer, l.version, l.fingerprint FROM {schema}.letters l
       WHERE `+isOpen+` AND (l.consumer, l.version, l.fingerprint) > (g.consumer, g.version, g.fingerprint)
       ORDER BY l.consumer, l.version, l.fingerprint LIMIT 1) n
   WHERE g.nth < %[5]d%[9]s),
named AS MATERIALIZED (SELECT g.consumer, g.version, g.fingerprint FROM every g WHERE %[3]s),
most AS MATERIALIZED (SELECT least(%[6]d, greatest(%[7]d / greatest(count(*), 1), %[8]d)) AS n FROM named),
g AS MATERIALIZED (
  SELECT g.consumer, g.version, g.fingerprint, k.n
    FROM named g, LATERAL (
      SELECT count(*) AS n FROM (SELECT FROM {schema}.letters l WHERE %[2]s ORDER BY l.last_failed_at LIMIT (SELECT n + 1 FROM most)) x) k
   WHERE k.n > 0
   ORDER BY k.n DESC, g.consumer, g.version, g.fingerprint LIMIT %[4]s::int)
SELECT g.consumer, g.version, g.fingerprint, least(g.n, most.n), g.n > most.n, o.last_failed_at, e.last_failed_at,
       e.letter, e.type, coalesce(e.errors[1], '')
  FROM g CROSS JOIN most,
       LATERAL (SELECT l.last_failed_at FROM {schema}.letters l WHERE %[2]s
                 ORDER BY l.consumer, l.version, l.fingerprint, l.last_failed_at LIMIT 1) o,
       LATERAL (SELECT l.last_failed_at, l.letter, l.type, l.errors FROM {schema}.letters l WHERE %[2]s
                 ORDER BY l.consumer DESC, l.version DESC, l.fingerprint DESC, l.last_failed_at DESC LIMIT 1) e
 ORDER BY g.n DESC, g.consumer, g.version, g.fingerprint`,
		q.Indexed, q.Residual, wanted, limit, maxGroups, maxCount, countBudget, minCount, sameConsumer), q.Args
}
