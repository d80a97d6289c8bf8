package shapecheck

import (
	"context"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/evolution/stored"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
)

// Payload is an encoded state or command.
type Payload struct {
	ContentType string // of its codec
	Version     int
	Data        []byte
}

// LiveCommands calls each for the commands of a type that may still run: queued commands, delayed commands, and those
// that a saga may send again. It reads the oldest and the newest of each kind, up to limit at each end.
func LiveCommands(ctx context.Context, db pgsql.DB, schema, commandType string, limit int, each func(Payload) error) error {
	for _, sql := range []string{queuedSQL, sentSQL} {
		if err := sample(ctx, db, schema, sql, each, limit, commandType); err != nil {
			return err
		}
	}
	name, err := eventstore.Msgpack.Marshal(commandType)
	if err != nil {
		return err
	}
	return sample(ctx, db, schema, delayedSQL, func(state Payload) error {
		var c struct {
			Type, ContentType string
			Data              []byte
		}
		if eventstore.Msgpack.Unmarshal(state.Data, &c) != nil || c.Type != commandType { // its saga reports a damaged state
			return nil
		}
		return each(payloadOf(c.ContentType, c.Data))
	}, limit, name)
}

func payloadOf(contentType string, data []byte) Payload {
	base, version := stored.ParseContentType(contentType)
	return Payload{base, version, data}
}

// sample reads the first and last rows of a query that ends in ORDER BY. The first of args is the limit for each end, and
// the ends may overlap. Rows are streamed, so each must not use db.
func sample(ctx context.Context, db pgsql.DB, schema, sql string, each func(Payload) error, args ...any) error {
	var contentType string
	var data []byte
	rows, _ := db.Query(ctx, pgsql.Expand("("+sql+" LIMIT $1) UNION ALL ("+sql+" DESC LIMIT $1)", schema), args...)
	if _, err := pgx.ForEachRow(rows, []any{&contentType, &data}, func() error { return each(payloadOf(contentType, data)) }); err != nil {
		return fmt.Errorf("read stored payloads: %w", err)
	}
	return nil
}

const statesSQL = `
SELECT content_type, data FROM {schema}.sagas
 WHERE saga = $2 AND version = $3 AND (ended_at IS NULL OR held > 0 AND paused_at IS NULL) ORDER BY changed_at`

const (
	queuedSQL = `SELECT coalesce(m.content_type, ''), m.data ` + queuedFrom + ` AND m.type = $2 ORDER BY m.first_position`
	sentSQL   = `SELECT c.content_type, c.data ` + sentFrom + ` AND c.type = $2 ORDER BY c.sent_at`
)

const queuedFrom = `
  FROM {schema}.outbox m
 WHERE m.topic = 'commands' AND m.type IS NOT NULL
   AND m.first_position > (SELECT coalesce(min(floor), 0) FROM {schema}.segments WHERE consumer = 'commands' AND version = 1)
   AND NOT EXISTS (SELECT FROM {schema}.operations o WHERE o.id = m.id AND o.finished_at IS NOT NULL)`

// sentFrom omits commands with a result, which do not run again. The exception is a reactor's failed command while its
// reply is a dead letter.
const sentFrom = `
  FROM {schema}.saga_commands c
 WHERE NOT c.closed
   AND (c.state = 'sent' OR c.run = 0 AND c.state = 'failed' AND EXISTS (
         SELECT FROM {schema}.letters l
          WHERE l.consumer = 'saga-' || c.saga || '-replies' AND l.state = 'parked' AND l.causation_id = c.command::text))`

const delayedSQL = `
SELECT content_type, data FROM {schema}.sagas
 WHERE kind = 'after' AND ended_at IS NULL AND position($2::bytea IN data) > 0 ORDER BY changed_at`

// sampleSize is the number of instances that is read at each end of a list.
const sampleSize = 500

// LiveCommandTypes returns the types of the commands that may still run. Of delayed commands it reads a sample.
func LiveCommandTypes(ctx context.Context, db pgsql.DB, schema string) ([]string, error) {
	rows, _ := db.Query(ctx, pgsql.Expand(`SELECT m.type `+queuedFrom+` UNION SELECT c.type `+sentFrom, schema)) // CollectRows returns the error
	types, err := pgx.CollectRows(rows, pgx.RowTo[string])
	if err != nil {
		return nil, fmt.Errorf("list the queued commands: %w", err)
	}
	err = sample(ctx, db, schema, delayedSQL, func(state Payload) error {
		var c struct{ Type string }
		if eventstore.Msgpack.Unmarshal(state.Data, &c) == nil && c.Type != "" && !slices.Contains(types, c.Type) {
			types = append(types, c.Type)
		}
		return nil
	}, sampleSize, []byte{})
	return types, err
}

// LiveProgress calls each with the stored progress of the oldest and newest running and compensating instances of a saga version.
func LiveProgress(ctx context.Context, db pgsql.DB, schema, saga string, version int, each func([]byte)) error {
	for _, state := range []string{"running", "compensating"} { // the index orders the instances of one state
		err := sample(ctx, db, schema, progressSQL, func(p Payload) error { each(p.Data); return nil }, sampleSize, saga, version, state)
		if err != nil {
			return err
		}
	}
	return nil
}

const progressSQL = `
SELECT '', progress FROM {schema}.sagas WHERE saga = $2 AND version = $3 AND state = $4 AND ended_at IS NULL ORDER BY changed_at`

// SnapshotIDs returns up to 100 random IDs of a category's aggregates that have snapshots.
func SnapshotIDs(ctx context.Context, db pgsql.DB, schema, category string) ([]string, error) {
	rows, _ := db.Query(ctx, pgsql.Expand(snapshotIDsSQL, schema), category, pgsql.Quote(schema, "stream_snapshots")) // CollectRows returns the error
	ids, err := pgx.CollectRows(rows, pgx.RowTo[string])
	if err != nil {
		return nil, fmt.Errorf("sample the snapshots of %q: %w", category, err)
	}
	return ids, nil
}

// The statement reads about 8 MB of the table. The first rows by index cover a category that is too small for that sample.
const snapshotIDsSQL = `
SELECT substr(stream_id, length($1::text) + 2) FROM (
  SELECT stream_id FROM {schema}.stream_snapshots TABLESAMPLE SYSTEM (least(100, 8e8 / (pg_relation_size($2::text::regclass) + 1)))
   WHERE starts_with(stream_id, $1::text || '-')
  UNION
  (SELECT stream_id FROM {schema}.stream_snapshots WHERE stream_id >= $1::text || '-' AND stream_id < $1::text || '.' ORDER BY stream_id LIMIT 100)
) s ORDER BY random() LIMIT 100`
