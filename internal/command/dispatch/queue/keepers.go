package queue

import (
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/base/ctxvalue/stage"
)

// The keeper of a limit holds a lease on the rows of the limit's types. The statements in this file follow
// [Table.LockLimits] instead of [Table.Lock], so that no work on commands delays a renewal. Like [Table.Announce], they
// lock rows in the order of their types. Their times follow the database's clock.

// LockLimits makes the transaction the only one that changes limits. Queue it in the batch that commits.
func (t Table) LockLimits(b *pgx.Batch) {
	b.Queue(`SELECT set_config('lock_timeout', '1s', true)`) // other leases need the connection
	b.Queue(t.sql(`SELECT pg_advisory_xact_lock(hashtextextended('daybook limits ' || '{schema}.command_types'::regclass::oid, 0))`))
}

// Keeping is the result of [Table.Keep].
type Keeping struct {
	// Refused is set if another process keeps one of the types, or is next.
	Refused bool
	// Wanted is set if another process has asked for one of the types.
	Wanted bool
	// StartsIn is how long the rate of earlier keepers admits no attempt.
	StartsIn time.Duration
}

// Keep takes or renews the lease on all of the types, or on none. interval is the least time between two attempts.
func (t Table) Keep(b *pgx.Batch, by Claimant, types []string, interval time.Duration, into *Keeping) {
	b.Queue(t.sql(keepSQL), by.ID.String(), types, by.Lease.Microseconds(), interval.Microseconds()).QueryRow(func(row pgx.Row) error {
		var micros int64
		err := row.Scan(&into.Refused, &into.Wanted, &micros)
		into.StartsIn = fromMicros(micros)
		return err
	})
}

const (
	// keptSQL is true if the row t has a keeper. An impossibly late expiry means that the clock was set back.
	keptSQL = `(t.keeper IS NOT NULL AND t.kept_until BETWEEN clock_timestamp() AND clock_timestamp() + interval '25 hours')`
	// wantedSQL is true if a process other than $1 has asked for the row t, and still waits.
	wantedSQL = `(t.wanted_by <> $1::uuid AND t.wanted_at BETWEEN clock_timestamp() - interval '5 seconds' AND clock_timestamp())`
)

// keepSQL sets starts_at for the case of a crash, in which an attempt may have started at the end of the lease.
var keepSQL = `
WITH seen AS MATERIALIZED (
  SELECT s.taken OR s.wanted AND NOT s.own AS refused, s.wanted, s.starts_at FROM (
    SELECT bool_or(` + keptSQL + ` AND t.keeper <> $1::uuid) IS TRUE AS taken, bool_or(t.keeper = $1::uuid) IS TRUE AS own,
           bool_or(` + wantedSQL + `) IS TRUE AS wanted, max(t.starts_at) FILTER (WHERE t.keeper IS DISTINCT FROM $1::uuid) AS starts_at
      FROM {schema}.command_types t WHERE t.type = ANY ($2::text[])) s),
kept AS (
  INSERT INTO {schema}.command_types AS t (type, keeper, kept_until, starts_at)
  SELECT u.type, $1::uuid, clock_timestamp() + ` + intervalSQL("$3::bigint") + `, clock_timestamp() + ` + intervalSQL("($3::bigint + $4::bigint)") + `
    FROM unnest($2::text[]) u(type), seen WHERE NOT seen.refused ORDER BY 1
      ON CONFLICT (type) DO UPDATE
     SET keeper = excluded.keeper, kept_until = excluded.kept_until, starts_at = excluded.starts_at, wanted_by = nullif(t.wanted_by, excluded.keeper))
SELECT seen.refused, seen.wanted, coalesce(` + microsSQL("seen.starts_at - clock_timestamp()") + `, 0) FROM seen`

// lockedTypesSQL selects and locks the rows t of the types $2 that meet a condition.
func lockedTypesSQL(condition string) string {
	return `ARRAY(SELECT t.type FROM {schema}.command_types t WHERE t.type = ANY ($2::text[]) AND ` + condition + ` ORDER BY t.type COLLATE "default" FOR UPDATE)`
}

// GiveUp ends the lease on the types. The next keeper starts no attempt before startsIn has passed.
func (t Table) GiveUp(b *pgx.Batch, by Claimant, types []string, startsIn time.Duration) {
	b.Queue(t.sql(giveUpSQL), by.ID.String(), types, startsIn.Microseconds())
}

var giveUpSQL = `
UPDATE {schema}.command_types SET keeper = NULL, kept_until = NULL, starts_at = clock_timestamp() + ` + intervalSQL("$3::bigint") + `
 WHERE type = ANY (` + lockedTypesSQL("t.keeper = $1::uuid") + `)`

// Neglected finds whether one of the types has no keeper, or has commands that its keeper has declined and by has not.
func (t Table) Neglected(b *pgx.Batch, by Claimant, types []string, into *bool) {
	b.Queue(t.sql(neglectedSQL), by.ID.String(), types).QueryRow(func(row pgx.Row) error { return row.Scan(into) })
}

const neglectedSQL = `
SELECT EXISTS (
  SELECT FROM unnest($2::text[]) u(type) LEFT JOIN {schema}.command_types t ON t.type = u.type
   WHERE ` + keptSQL + ` IS NOT TRUE OR EXISTS (
     SELECT FROM (SELECT q.declined FROM {schema}.queued_commands q
                   WHERE q.type = t.type AND q.handover_until IS NOT NULL ORDER BY q.handover_until LIMIT 100) q
      WHERE t.keeper = ANY (q.declined) AND $1::uuid <> ALL (q.declined)))`

// Ask makes by the next keeper of the types, unless another process has asked first. It must be repeated every second.
func (t Table) Ask(b *pgx.Batch, by Claimant, types []string) {
	b.Queue(t.sql(askSQL), by.ID.String(), types)
}

var askSQL = `
UPDATE {schema}.command_types SET wanted_by = $1::uuid, wanted_at = clock_timestamp()
 WHERE NOT EXISTS (SELECT FROM {schema}.command_types t WHERE t.type = ANY ($2::text[]) AND ` + wantedSQL + `)
   AND type = ANY (` + lockedTypesSQL("(t.wanted_by = $1::uuid AND t.wanted_at BETWEEN clock_timestamp() - interval '1 second' AND clock_timestamp()) IS NOT TRUE") + `)`

// Describe stores the bounds of types for operators, where they have changed. A type without a limit has the zero value.
func (t Table) Describe(b *pgx.Batch, limits map[string]stage.Limit) {
	var types []string
	var concurrency []int64
	var rates []float64
	for commandType, limit := range limits {
		types = append(types, commandType)
		concurrency = append(concurrency, int64(limit.Concurrency))
		rates = append(rates, limit.PerSecond)
	}
	b.Queue(t.sql(describeSQL), types, concurrency, rates)
}

const describeSQL = `
INSERT INTO {schema}.command_types (type, concurrency, per_second)
SELECT n.type, n.concurrency, n.per_second
  FROM (SELECT u.type, nullif(least(u.concurrency, 2147483647), 0)::int AS concurrency, nullif(u.per_second, 0) AS per_second
          FROM unnest($1::text[], $2::bigint[], $3::float8[]) u(type, concurrency, per_second)) n
  LEFT JOIN {schema}.command_types t ON t.type = n.type
 WHERE (t.concurrency, t.per_second) IS DISTINCT FROM (n.concurrency, n.per_second) ORDER BY 1
    ON CONFLICT (type) DO UPDATE SET concurrency = excluded.concurrency, per_second = excluded.per_second`
