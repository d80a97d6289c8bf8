package pgsql

import (
	"context"
	"fmt"
)

// HasStandbysSQL is true if commits wait for synchronous standbys.
const HasStandbysSQL = `current_setting('synchronous_standby_names') <> ''`

// A commit waits only if it has written to the WAL. An empty message does that without a lock or a table.
const awaitStandbysSQL = `
SELECT set_config('synchronous_commit', replace(current_setting('synchronous_commit'), 'off', 'on'), true),
       pg_logical_emit_message(true, 'daybook', ''::text)`

// AwaitStandbys waits until the synchronous standbys, if any, have every visible commit. If db is a transaction, its
// commit waits instead.
//
// Call it before acknowledging a duplicate. A commit whose wait was cancelled, or ended by a restart, is visible
// although a failover would lose it.
func AwaitStandbys(ctx context.Context, db DB) error {
	var synchronous bool
	err := db.QueryRow(ctx, "SELECT "+HasStandbysSQL).Scan(&synchronous)
	if err == nil && synchronous {
		_, err = db.Exec(ctx, awaitStandbysSQL)
	}
	if err != nil {
		return fmt.Errorf("wait for synchronous standbys: %w", MarkOwn(err))
	}
	return nil
}
