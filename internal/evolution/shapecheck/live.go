package shapecheck

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/evolution/stored"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// Payload is an encoded saga state or command.
type Payload struct {
	ContentType string // the codec's content type, without the version suffix
	Version     int
	Data        []byte
}

// LiveCommands calls each for the stored commands of a type that may still run: queued commands, delayed commands, and
// commands that a saga may send again. From each of these three groups, it reads at most limit of the oldest and limit
// of the newest.
func LiveCommands(ctx context.Context, db pgsql.DB, schema, commandType string, limit int, each func(Payload) error) error {
	queued, err := queuedFrom(ctx, db, schema)
	if err != nil {
		return err
	}
	queuedSQL := `SELECT coalesce(m.content_type, ''), m.data ` + queued + ` AND m.type = $2 ORDER BY m.first_position`
	for _, sql := range []string{queuedSQL, sentSQL} {
		if err := readOldestAndNewest(ctx, db, schema, sql, each, limit, commandType); err != nil {
			return err
		}
	}
	name, err := eventstore.Msgpack.Marshal(commandType)
	if err != nil {
		return err
	}
	return readOldestAndNewest(ctx, db, schema, delayedSQL, func(state Payload) error {
		var c struct {
			Type, ContentType string
			Data              []byte
		}
		if eventstore.Msgpack.Unmarshal(state.Data, &c) != nil || c.Type != commandType { // the saga's worker reports malformed state
			return nil
		}
		return each(payloadOf(c.ContentType, c.Data))
	}, limit, name)
}

// mayHaveCommands returns false if every table that can hold a command is empty, as in a new store.
func mayHaveCommands(ctx context.Context, db pgsql.DB, schema string) (possible bool, _ error) {
	missing, err := pgsql.MissingTable(ctx, db, schema, "queued_commands")
	if err == nil && missing == "" {
		err = db.QueryRow(ctx, pgsql.Expand(anyRowSQL, schema)).Scan(&possible)
	}
	if err != nil {
		return false, fmt.Errorf("look for stored commands: %w", err)
	}
	return possible || missing != "", nil
}

const anyRowSQL = `
SELECT EXISTS (SELECT FROM {schema}.outbox) OR EXISTS (SELECT FROM {schema}.queued_commands)
    OR EXISTS (SELECT FROM {schema}.saga_commands) OR EXISTS (SELECT FROM {schema}.sagas)`

func payloadOf(contentType string, data []byte) Payload {
	base, version := stored.ParseContentType(contentType)
	return Payload{base, version, data}
}

// readOldestAndNewest calls each for the first and the last rows of a query, which must end in an ORDER BY clause.
// args[0] is the number of rows to read at each end; a row may be read twice. The rows are streamed, so the callback
// must not use db.
func readOldestAndNewest(ctx context.Context, db pgsql.DB, schema, sql string, each func(Payload) error, args ...any) error {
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

var sentSQL = `SELECT c.content_type, c.data ` + sentFrom + ` AND c.type = $2 ORDER BY c.sent_at`

// queuedFrom selects the unfinished commands of the outbox and of queued_commands. A check can precede the migration that
// creates that table.
func queuedFrom(ctx context.Context, db pgsql.DB, schema string) (string, error) {
	missing, err := pgsql.MissingTable(ctx, db, schema, "queued_commands")
	if err != nil {
		return "", fmt.Errorf("look for the waiting commands: %w", err)
	}
	commands := eventlog.CommandsSQL("o.first_position, o.id, o.type, o.content_type, o.data", "coalesce("+registry.DispatcherCheckpointSQL+", 0)")
	if missing == "" {
		commands += ` UNION ALL SELECT q.position, q.id, q.type, q.content_type, q.data FROM {schema}.queued_commands q`
	}
	return `
  FROM (` + commands + `) m
 WHERE m.type IS NOT NULL
   AND NOT EXISTS (SELECT FROM {schema}.operations o WHERE o.id = m.id AND o.finished_at IS NOT NULL)
   AND NOT EXISTS (SELECT FROM {schema}.saga_commands c WHERE c.command = m.id AND c.state <> 'sent')`, nil
}

// sentFrom selects the commands that a saga has sent and that may still run. A command with a result does not run
// again. The exception is a failed command of a reactor, for as long as its reply is a dead letter.
var sentFrom = `
  FROM {schema}.saga_commands c
 WHERE NOT c.closed
   AND (c.state = 'sent' OR c.run = 0 AND c.state = 'failed' AND EXISTS (
         SELECT FROM {schema}.letters l
          WHERE l.consumer = ` + registry.SagaRepliesSQL("c.saga") + ` AND l.state = 'parked' AND l.causation_id = c.command::text))`

const delayedSQL = `
SELECT content_type, data FROM {schema}.sagas
 WHERE kind = 'after' AND ended_at IS NULL AND position($2::bytea IN data) > 0 ORDER BY changed_at`

// sampleSize is how many of the oldest and how many of the newest saga instances are read.
const sampleSize = 500

// LiveCommandTypes returns the types of the stored commands that may still run. For delayed commands, it reads only the
// oldest and the newest.
func LiveCommandTypes(ctx context.Context, db pgsql.DB, schema string) ([]string, error) {
	if possible, err := mayHaveCommands(ctx, db, schema); err != nil || !possible {
		return nil, err
	}
	queued, err := queuedFrom(ctx, db, schema)
	if err != nil {
		return nil, err
	}
	rows, _ := db.Query(ctx, pgsql.Expand(`SELECT m.type `+queued+` UNION SELECT c.type `+sentFrom, schema)) // CollectRows returns the error
	types, err := pgx.CollectRows(rows, pgx.RowTo[string])
	if err != nil {
		return nil, fmt.Errorf("list the queued commands: %w", err)
	}
	err = readOldestAndNewest(ctx, db, schema, delayedSQL, func(state Payload) error {
		var c struct{ Type string }
		if eventstore.Msgpack.Unmarshal(state.Data, &c) == nil && c.Type != "" && !slices.Contains(types, c.Type) {
			types = append(types, c.Type)
		}
		return nil
	}, sampleSize, []byte{})
	return types, err
}

// LiveProgress calls each with the state and the progress of some unfinished instances of a saga version. It reads the
// oldest and the newest instances that are running, and likewise those that are compensating.
func LiveProgress(ctx context.Context, db pgsql.DB, schema, saga string, version int, each func(flow.State, flow.Progress)) error {
	for _, state := range []flow.State{flow.Running, flow.Compensating} { // one query per state, so that the index provides the order
		err := readOldestAndNewest(ctx, db, schema, progressSQL, func(p Payload) error {
			var progress flow.Progress
			if json.Unmarshal(p.Data, &progress) == nil { // the saga's worker reports malformed progress
				each(state, progress)
			}
			return nil
		}, sampleSize, saga, version, string(state))
		if err != nil {
			return err
		}
	}
	return nil
}

const progressSQL = `
SELECT '', progress FROM {schema}.sagas WHERE saga = $2 AND version = $3 AND state = $4 AND ended_at IS NULL ORDER BY changed_at`

// OtherSagaVersions returns the versions of a saga that have unfinished instances and are not among own, in order.
func OtherSagaVersions(ctx context.Context, db pgsql.DB, schema, saga string, own []int) ([]int, error) {
	rows, _ := db.Query(ctx, pgsql.Expand(otherVersionsSQL, schema), saga, own) // CollectRows returns the error
	versions, err := pgx.CollectRows(rows, pgx.RowTo[int])
	if err != nil {
		return nil, fmt.Errorf("list the versions of saga %q: %w", saga, err)
	}
	return versions, nil
}

// otherVersionsSQL has no index of versions to use. It therefore reads no instance if own has every version up to the
// newest, and none was withdrawn. A held event has the version 0.
const otherVersionsSQL = `
SELECT DISTINCT version FROM (
  SELECT s.version FROM {schema}.sagas s WHERE s.saga = $1 AND s.ended_at IS NULL
  UNION ALL
  SELECT s.version FROM {schema}.sagas s WHERE s.saga = $1 AND s.ended_at IS NOT NULL AND ` + flow.OpenAfterEndSQL + `) unfinished
 WHERE version > 0 AND version <> ALL ($2::int[])
   AND NOT EXISTS (SELECT FROM {schema}.saga_names n
                    WHERE n.saga = $1 AND n.newest_by = '' AND n.newest > 0
                      AND n.newest = (SELECT count(*) FROM unnest($2::int[]) v WHERE v <= n.newest))
 ORDER BY version`

// NewestSagaVersion returns the highest version of a saga that was installed and not withdrawn, or 0.
func NewestSagaVersion(ctx context.Context, db pgsql.DB, schema, saga string) (newest int, err error) {
	err = db.QueryRow(ctx, pgsql.Expand(`SELECT coalesce(max(newest), 0) FROM {schema}.saga_names WHERE saga = $1`, schema), saga).Scan(&newest)
	if err != nil {
		return 0, fmt.Errorf("read the newest version of saga %q: %w", saga, err)
	}
	return newest, nil
}
