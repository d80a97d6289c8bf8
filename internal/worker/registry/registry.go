// Package registry is the only writer of the tables consumers, segments and checkpoints.
//
// A consumer has segments, each with a range of partitions, a lease and a checkpoint (the column floor). The table
// checkpoints holds the partitions that are ahead of their segment.
//
// The package also says what each [Kind] of consumer is, and is the only one to encode and decode the names and notes that
// are stored about consumers.
//
// Every batch updates its segment, and an open transaction retains all those row versions. A statement that runs for each
// batch or command should therefore read the SQL function segments_of, which passes over them, instead of the table.
//
// Operations run on the caller's pool, transaction or batch. Callers lock a consumer's segments before its row in
// consumers, its checkpoints and its dead letters.
package registry

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// Ref names a consumer: the schema of its store, its name and its version.
type Ref struct {
	Store   string
	Name    string
	Version int
}

func (r Ref) String() string {
	if r.IsShadow() {
		return fmt.Sprintf("%q version %d (shadow)", r.Name, r.Number())
	}
	return fmt.Sprintf("%q version %d", r.Name, r.Version)
}

// exec runs sql with the consumer's name and version as $1 and $2.
func (r Ref) exec(ctx context.Context, db pgsql.DB, sql string, args ...any) error {
	_, err := pgsql.ReadCommitted(db).Exec(ctx, pgsql.Expand(sql, r.Store), append([]any{r.Name, r.Version}, args...)...)
	return err
}

// queryRow is like exec, but returns a row.
func (r Ref) queryRow(ctx context.Context, db pgsql.DB, sql string, args ...any) pgx.Row {
	return pgsql.ReadCommitted(db).QueryRow(ctx, pgsql.Expand(sql, r.Store), append([]any{r.Name, r.Version}, args...)...)
}

// Spec describes a new consumer.
type Spec struct {
	Kind        Kind
	Fingerprint string
	// Segments is capped at the number of partitions. An inline projection has none.
	Segments int
	// Partitions defaults to the store's partition count.
	Partitions int
	// Start is the first checkpoint. The consumer receives only later positions.
	Start eventstore.Position
	// Epoch is the first fencing token. Set it if workers of a deleted consumer with the same Ref may still run.
	Epoch int64
}

// Register creates a consumer and its segments in one statement. Concurrent calls are safe. An existing consumer stays
// unchanged, unless it is of the same kind and has no segments: then they are created. See also [FirstSegment].
// A new version of a paused inbox starts paused.
func Register(ctx context.Context, db pgsql.DB, ref Ref, s Spec) error {
	return ref.exec(ctx, db, `
WITH created AS (
  INSERT INTO {schema}.consumers (consumer, version, kind, fingerprint, state)
  VALUES ($1::text, $2::int, $3::text, $4, CASE WHEN $3 = 'inbox' AND (
    SELECT c.state FROM {schema}.consumers c WHERE c.consumer = $1 ORDER BY c.version DESC LIMIT 1) = 'paused' THEN 'paused' ELSE 'running' END)
  ON CONFLICT DO NOTHING RETURNING 1),
p AS (SELECT coalesce(nullif($6::int, 0), `+eventlog.PartitionsSQL+`) AS n)
INSERT INTO {schema}.segments (consumer, version, segment, first_partition, last_partition, floor, epoch)
SELECT $1::text, $2::int, i + ($3 = 'projection' AND s.n > 1)::int, p.n * i / s.n, p.n * (i + 1) / s.n - 1, $7::bigint, $8::bigint
  FROM p, least($5::int, p.n) AS s(n), generate_series(0, s.n - 1) AS i
 WHERE EXISTS (SELECT FROM created)
    OR EXISTS (SELECT FROM {schema}.consumers WHERE consumer = $1 AND version = $2 AND kind = $3)
       AND NOT EXISTS (SELECT FROM {schema}.segments WHERE consumer = $1 AND version = $2)
ON CONFLICT DO NOTHING`, string(s.Kind), s.Fingerprint, s.Segments, s.Partitions, s.Start.Ordinal(), s.Epoch)
}

// Consumer is a stored registration. Kind is empty if there is none.
type Consumer struct {
	Kind        Kind
	Fingerprint string
	Segments    int
	// Since is the time of the last change of state.
	Since time.Time
	// Stopped reports that the consumer has stopped at an error that needs an operator.
	Stopped bool
}

// LookupAll reads one or more consumers of one store with one statement, in the order of refs.
func LookupAll(ctx context.Context, db pgsql.DB, refs ...Ref) ([]Consumer, error) {
	names, versions := make([]string, len(refs)), make([]int, len(refs))
	for i, ref := range refs {
		names[i], versions[i] = ref.Name, ref.Version
	}
	rows, _ := db.Query(ctx, pgsql.Expand(`
SELECT coalesce(c.kind, ''), coalesce(c.fingerprint, ''),
       (SELECT count(*) FROM {schema}.segments s WHERE s.consumer = c.consumer AND s.version = c.version), coalesce(c.since, 'epoch'),
       coalesce(c.state = 'stopped', false)
  FROM unnest($1::text[], $2::int[]) WITH ORDINALITY AS r(consumer, version, nth)
  LEFT JOIN {schema}.consumers c ON c.consumer = r.consumer AND c.version = r.version ORDER BY r.nth`, refs[0].Store), names, versions)
	return pgx.CollectRows(rows, pgx.RowToStructByPos[Consumer])
}

// Lookup reads one consumer.
func Lookup(ctx context.Context, db pgsql.DB, ref Ref) (Consumer, error) {
	found, err := LookupAll(ctx, db, ref)
	if err != nil {
		return Consumer{}, err
	}
	return found[0], nil
}

// Ensure registers a consumer that is missing. It returns the stored registration, which may differ from s.
func Ensure(ctx context.Context, db pgsql.DB, ref Ref, s Spec) (Consumer, error) {
	if found, err := Lookup(ctx, db, ref); err != nil || found.Kind != "" {
		return found, err
	}
	if err := Register(ctx, db, ref, s); err != nil {
		return Consumer{}, err
	}
	return Lookup(ctx, db, ref)
}

// SwapSource sets the consumer's source to next if it equals old, and returns the stored source. It locks the row either way.
func SwapSource(ctx context.Context, db pgsql.DB, ref Ref, old, next string) (stored string, err error) {
	err = ref.queryRow(ctx, db, `
UPDATE {schema}.consumers SET source = CASE WHEN source = $3 THEN $4 ELSE source END
 WHERE consumer = $1 AND version = $2 RETURNING source`, old, next).Scan(&stored)
	return stored, err
}

// AllowAnySource lets the consumer continue from its checkpoints with whichever source its next worker has.
func AllowAnySource(ctx context.Context, db pgsql.DB, ref Ref) error {
	return ref.exec(ctx, db, `UPDATE {schema}.consumers SET source = $3 WHERE consumer = $1 AND version = $2`, AnySource)
}

// Fed is a consumer that depends on the appending process, which runs an inline projection and writes the relay's
// outbox.
type Fed struct {
	Name    string
	Kind    Kind
	Retired bool
}

// FedByAppends lists the inline projections and the relay.
func FedByAppends(ctx context.Context, db pgsql.DB, store string) ([]Fed, error) {
	rows, _ := db.Query(ctx, pgsql.Expand(`
SELECT DISTINCT c.consumer, c.kind,
       EXISTS (SELECT FROM {schema}.segments g WHERE g.consumer = c.consumer AND `+Retired.SQL("g.owner")+`)
  FROM {schema}.consumers c WHERE `+KindSQL("c.kind", Kind.IsFedByAppends)+` ORDER BY 1`, store))
	return pgx.CollectRows(rows, pgx.RowToStructByPos[Fed])
}
