package shapecheck

import (
	"context"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
)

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
