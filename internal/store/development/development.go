// Package development reads and sets the mark of a development database.
//
// The mark is an empty schema whose comment names the server and the database. It is outside every store, so it covers
// all stores of the database and outlives a reset. It is in the catalog, so every role can read it, and no lock delays
// that. A dump carries the schema, but the comment does not name the copy, which is therefore not marked.
package development

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/placement"
)

const (
	markSchema = "daybook_development"

	commentSQL = `(
SELECT format('Daybook: database %s of server %s is for development', d.oid, s.system_identifier)
  FROM pg_database d, pg_control_system() s WHERE d.datname = current_database())`

	// MarkedSQL is true in a development database.
	MarkedSQL = `EXISTS (SELECT FROM pg_namespace n WHERE n.nspname = '` + markSchema + `' AND obj_description(n.oid, 'pg_namespace') = ` + commentSQL + `)`

	// storesSQL finds the stores by a table and a sequence that every schema version has.
	storesSQL = `
SELECT n.nspname FROM pg_namespace n JOIN pg_class c ON c.relnamespace = n.oid
 WHERE (c.relname, c.relkind) IN (('events', 'p'), ('log_position', 'S')) GROUP BY n.nspname HAVING count(*) = 2 ORDER BY 1`
)

// IsMarked reports whether db is a development database.
func IsMarked(ctx context.Context, db pgsql.DB) (marked bool, err error) {
	err = db.QueryRow(ctx, "SELECT "+MarkedSQL).Scan(&marked)
	return marked, err
}

// InUseError reports that a database cannot be marked, because one of its stores may hold real data.
type InUseError struct {
	Database, Schema string
	// Shard is set if the store is a shard, to which tenants can move even while its log is empty.
	Shard string
}

func (e *InUseError) Error() string {
	state := "has events"
	if e.Shard != "" {
		state = "is a shard"
	}
	return fmt.Sprintf("database %q cannot become a development database, because its store %q %s: use an empty database, such as the one that `daybook dev` creates",
		e.Database, e.Schema, state)
}

// Mark makes the database a development database, unless it is one. It returns an [*InUseError] unless the logs of all
// its stores are empty.
func Mark(ctx context.Context, pool *pgxpool.Pool) error {
	return pgsql.RetryContention(ctx, func() error {
		return pgsql.Transact(ctx, pool, pgsql.MaintenanceTx(), func(tx pgx.Tx) error { return mark(ctx, tx) })
	})
}

func mark(ctx context.Context, tx pgx.Tx) error {
	b := &pgx.Batch{}
	b.Queue("SELECT pg_advisory_xact_lock($1)", pgsql.LockKey("daybook development mark"))
	b.Queue(pgsql.ShortLockWaitSQL)
	b.Queue("SET LOCAL row_security = off") // a policy that hides events must cause an error
	if err := tx.SendBatch(ctx, b).Close(); err != nil {
		return err
	}
	if marked, err := IsMarked(ctx, tx); marked || err != nil {
		return err
	}
	rows, _ := tx.Query(ctx, storesSQL) // CollectRows returns the error
	stores, err := pgx.CollectRows(rows, pgx.RowTo[string])
	if err != nil {
		return err
	}
	// Look first, so that a database in use is never locked. Then wait for the appends in flight, and look again.
	if err := requireUnused(ctx, tx, stores); err != nil {
		return err
	}
	for _, store := range stores {
		if _, err := tx.Exec(ctx, "LOCK TABLE "+pgsql.Quote(store, "events")+" IN SHARE MODE"); err != nil {
			return err
		}
	}
	if err := requireUnused(ctx, tx, stores); err != nil {
		return err
	}
	var script string
	err = tx.QueryRow(ctx, `SELECT format('CREATE SCHEMA IF NOT EXISTS %1$I; COMMENT ON SCHEMA %1$I IS %2$L', $1::text, `+commentSQL+`)`, markSchema).Scan(&script)
	if err != nil {
		return err
	}
	_, err = tx.Exec(ctx, script)
	return err
}

func requireUnused(ctx context.Context, tx pgx.Tx, stores []string) error {
	for _, store := range stores {
		inUse := &InUseError{Schema: store}
		var hasEvents, knowsShards bool
		err := tx.QueryRow(ctx, pgsql.Expand(`SELECT current_database(), `+eventlog.EndSQL+` > 0, to_regclass($1) IS NOT NULL`, store),
			pgsql.Quote(store, "shard")).Scan(&inUse.Database, &hasEvents, &knowsShards)
		if err == nil && knowsShards {
			inUse.Shard, err = placement.NameOf(ctx, tx, store)
		}
		if err != nil {
			return fmt.Errorf("read the store %q: %w", store, err)
		}
		if hasEvents || inUse.Shard != "" {
			return inUse
		}
	}
	return nil
}

// Unmark makes the database an ordinary one. Its data stays.
func Unmark(ctx context.Context, db pgsql.DB) error {
	_, err := db.Exec(ctx, "DROP SCHEMA IF EXISTS "+markSchema)
	return err
}

// ResetCommand returns the command line that drops a store.
func ResetCommand(database, schema string) string {
	if schema == pgsql.DefaultSchema {
		return safetext.Command("daybook reset --confirm %s", database)
	}
	return safetext.Command("daybook reset --schema %s --confirm %s", schema, database)
}
