package store

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// retiredPrefix starts the pause reason of a retired saga's consumers. It is stored and matched, so it must not change.
const retiredPrefix = "retired by "

// Retire pauses the saga's consumers, which older releases respect too. Later statements in tx see everything that the
// consumers have committed.
func (s Store) Retire(ctx context.Context, tx pgx.Tx, actor, reason string) error {
	reason = retiredPrefix + actor + ": " + reason
	if err := registry.Pause(ctx, tx, s.Events(), reason); err != nil {
		return err
	}
	return registry.Pause(ctx, tx, s.Replies(), reason)
}

// Installed describes a saga or reactor in the store.
type Installed struct {
	Name       string
	Types      []string // the event types that any version reads; empty for a reactor, because older releases do not store them
	Retired    bool
	Unfinished bool // it has instances that have not ended, or dead letters
}

// ListInstalled returns all sagas and reactors, ordered by name.
func ListInstalled(ctx context.Context, db pgsql.DB, schema string) ([]Installed, error) {
	rows, _ := db.Query(ctx, pgsql.Expand(`
SELECT n.saga, CASE WHEN n.newest > 0 THEN n.types END, c.state = 'paused' AND starts_with(c.reason, $2),
       EXISTS (SELECT FROM {schema}.sagas s WHERE s.saga = n.saga AND s.ended_at IS NULL)
       OR EXISTS (SELECT FROM {schema}.parked p WHERE p.consumer IN (c.consumer, c.consumer || '-replies') AND p.version = $1)
  FROM {schema}.saga_names n JOIN {schema}.consumers c ON c.consumer = 'saga-' || n.saga AND c.version = $1
 ORDER BY n.saga`, schema), ConsumerVersion, retiredPrefix)
	return pgx.CollectRows(rows, pgx.RowToStructByPos[Installed])
}
