package pgstore

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/projection/mirror"
	"github.com/daybook-go/daybook/internal/store/migrator"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	inventory "github.com/daybook-go/daybook/internal/store/schema"
	"github.com/daybook-go/daybook/internal/store/session"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// EpochAction tells [SetEpoch] whether a moved or restored database still has the same history.
type EpochAction int

const (
	// EpochKeep declares that the data is complete and unchanged, as after an upgrade, or a full dump and restore with
	// no writes in between. Checkpoints and tokens stay valid.
	EpochKeep EpochAction = iota + 1
	// EpochNew declares that data may be missing or different, as after restoring a backup or writing to a copy. The
	// store gets a new epoch. Tokens of the old epoch are rejected, and consumers that were ahead must be rebuilt. Every
	// mirror sends its rows again. After a restore, use `daybook epoch new` instead, which also repeats the erasures.
	EpochNew
)

// epochReading is an [postgres.EpochInfo] with the state of the server.
type epochReading struct {
	postgres.EpochInfo
	standby, readOnly bool
}

func (i epochReading) check() error {
	if i.MadeFor == i.Found {
		return nil
	}
	return &eventstore.HistoryError{
		Reason: fmt.Sprintf("the store belongs to %s but was found in %s: it was restored or copied", i.MadeFor, i.Found),
		Remedy: "run `daybook epoch keep` if the data is complete and nothing was written during the move, otherwise `daybook epoch new`",
	}
}

// ReadEpoch returns the epoch of the store in schema, even if [New] refuses to open that store. An empty schema means
// "daybook". It returns a [*postgres.SchemaError] if there is no store.
func ReadEpoch(ctx context.Context, pool *pgxpool.Pool, schema string) (postgres.EpochInfo, error) {
	schema, err := session.SchemaName(schema)
	if err != nil {
		return postgres.EpochInfo{}, err
	}
	if _, err := requireStore(ctx, pool, schema); err != nil {
		return postgres.EpochInfo{}, err
	}
	read, err := readEpoch(ctx, pool, schema)
	return read.EpochInfo, err
}

// requireStore returns the schema version, or a SchemaError if there is no store.
func requireStore(ctx context.Context, q pgsql.DB, schema string) (int, error) {
	have, err := migrator.Version(ctx, q, schema)
	if err == nil && have == 0 {
		err = &postgres.SchemaError{Schema: schema, Want: inventory.Version}
	}
	return have, err
}

func readEpoch(ctx context.Context, q pgsql.DB, schema string) (epochReading, error) {
	var i epochReading
	var epoch pgtype.UUID
	var madeSystem, system int64
	var madeDatabase, database uint32
	err := q.QueryRow(ctx, migrator.Expand(readEpochSQL, schema)).Scan(&epoch, &i.CreatedAt, &i.Partitions, &madeSystem, &madeDatabase, &system, &database, &i.standby, &i.readOnly)
	if err != nil {
		return i, fmt.Errorf("postgres: read epoch: %w", err)
	}
	i.Epoch = epoch.Bytes
	i.MadeFor = fmt.Sprintf("cluster %d database %d", madeSystem, madeDatabase)
	i.Found = fmt.Sprintf("cluster %d database %d", system, database)
	return i, nil
}

// SetEpoch accepts the current database as the store's location after a move or restore, and returns the resulting
// epoch. Stop all programs first. An empty schema means "daybook". It returns a [*postgres.SchemaError] if there is no store.
//
// SetEpoch also advances every sequence of the store past its stored rows, which logical replication does not do. It
// does not change the secret that hashes requests, so a copy of a database shares that secret with the original.
func SetEpoch(ctx context.Context, pool *pgxpool.Pool, schema string, action EpochAction) (postgres.EpochInfo, error) {
	schema, err := session.SchemaName(schema)
	if err != nil {
		return postgres.EpochInfo{}, err
	}
	version, err := requireStore(ctx, pool, schema)
	if err != nil {
		return postgres.EpochInfo{}, err
	}
	steps := []string{advanceSequenceSQL}
	if version >= timelinesVersion { // SetEpoch may run on a restored store before Migrate.
		steps = []string{adoptTimelineSQL, advanceSequencesSQL}
	}
	if version >= rebuildsVersion {
		steps = append(steps, restoreInlineTriggerSQL)
	}
	b := &pgx.Batch{}
	for _, sql := range steps {
		b.Queue(pgsql.Expand(sql, schema))
	}
	b.Queue(pgsql.Expand(setEpochSQL, schema), action == EpochNew)
	if action == EpochNew {
		registry.QueueFenceAll(b, schema)
	}
	if action == EpochNew && version >= mirrorsVersion {
		mirror.QueueCopyAll(b, schema)
	}
	send := func(tx pgx.Tx) error { return tx.SendBatch(ctx, b).Close() }
	if err := pgsql.Transact(ctx, pool, pgsql.MaintenanceTx(), send); err != nil {
		return postgres.EpochInfo{}, fmt.Errorf("postgres: set epoch: %w", err)
	}
	read, err := readEpoch(ctx, pool, schema)
	return read.EpochInfo, err
}

// The first schema versions that have timelines, online rebuilds and mirrors.
const timelinesVersion, rebuildsVersion, mirrorsVersion = 9, 10, 64

const (
	// After a move to another cluster, a different timeline does not indicate a failover.
	adoptTimelineSQL = `
UPDATE {schema}.store s SET timeline = {schema}.server_timeline() FROM pg_control_system() c WHERE s.system_identifier <> c.system_identifier`

	advanceSequencesSQL = `
SELECT setval('{schema}.log_position', {schema}.sequence_target())
UNION ALL SELECT setval(i.sequence, i.used) FROM {schema}.lagging_identities() i`

	readEpochSQL = `
SELECT s.epoch, s.created_at, s.partitions, s.system_identifier, s.database_oid, c.system_identifier, d.oid, pg_is_in_recovery(),
       current_setting('transaction_read_only')::boolean
  FROM {schema}.store s, pg_control_system() c, pg_database d WHERE s.singleton AND d.datname = current_database()`

	setEpochSQL = `
UPDATE {schema}.store s
   SET epoch = CASE WHEN $1 THEN gen_random_uuid() ELSE s.epoch END, system_identifier = c.system_identifier, database_oid = d.oid
  FROM pg_control_system() c, pg_database d WHERE d.datname = current_database()`

	// pg_sequence_last_value returns NULL for an unused sequence. An empty store leaves the sequence unused.
	advanceSequenceSQL = `
SELECT setval('{schema}.log_position', x.top)
  FROM (SELECT greatest((SELECT max(position) FROM {schema}.events), (SELECT max(last_position) FROM {schema}.outbox)) AS top) x
 WHERE x.top > coalesce(pg_sequence_last_value('{schema}.log_position'::regclass), 0)`

	// Logical replication copies the rows of tracked inline views, but not the trigger that feeds them.
	restoreInlineTriggerSQL = `
SELECT {schema}.track_inline() WHERE EXISTS (SELECT FROM {schema}.projection_versions WHERE tracked)
   AND NOT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = '{schema}.events'::regclass AND tgname = 'queue_inline')`
)

// SchemaVersion returns the number of the last migration applied to schema, or 0 if there is no store. An empty schema
// means "daybook". It writes nothing.
func SchemaVersion(ctx context.Context, pool *pgxpool.Pool, schema string) (int, error) {
	schema, err := session.SchemaName(schema)
	if err != nil {
		return 0, err
	}
	return migrator.Version(ctx, pool, schema)
}
