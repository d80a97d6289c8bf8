package projection

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/backoff"
	"github.com/daybook-go/daybook/internal/parking"
	"github.com/daybook-go/daybook/internal/pgsql"
	"github.com/daybook-go/daybook/internal/registry"
)

// Install creates the tables of projections and registers them in the store; what is there already stays as it is. It
// needs a role that may create tables and write to the store's schema, and is safe from many processes at once. A
// runner never creates anything, so programs call Install where they migrate.
//
// A view's tables belong to the role that installs them. When programs run with another role, give it USAGE on the
// schema and SELECT, INSERT, UPDATE and DELETE on its tables, once and for all with ALTER DEFAULT PRIVILEGES.
//
// The SQL view with the projection's plain name is pointed at the version installed last. Older versions are kept.
//
// The error is a [*ShapeError] when a version is installed with other columns or in another Schema, a
// [*NotInstalledError] when the store itself is missing. A table that is there without being registered in the store,
// because it is that of another store's projection for example, is refused.
func Install(ctx context.Context, pool *pgxpool.Pool, projections ...Definition) error {
	defined, err := define(projections)
	if err != nil || len(defined) == 0 {
		return err
	}
	// Each statement must see what it has waited for, whatever the role's default isolation.
	tx, err := pool.BeginTx(ctx, pgx.TxOptions{IsoLevel: pgx.ReadCommitted})
	if err != nil {
		return fmt.Errorf("projection: install: %w", err)
	}
	defer func() { _ = tx.Rollback(context.WithoutCancel(ctx)) }() // after the commit it does nothing
	if _, err := tx.Exec(ctx, "SELECT pg_advisory_xact_lock($1)", pgsql.LockKey("daybook projection install\x00"+defined[0].ref.Store)); err != nil {
		return fmt.Errorf("projection: install: %w", err)
	}
	faults, err := inspect(ctx, tx, defined)
	if err != nil {
		return err
	}
	for i, fault := range faults {
		if missing, ok := errors.AsType[*NotInstalledError](fault); ok && missing.Missing != missingStore {
			fault = defined[i].install(ctx, tx, missing.Missing != missingRow)
		}
		if fault != nil {
			return fault
		}
	}
	if err := tx.Commit(ctx); err != nil {
		return fmt.Errorf("projection: install: %w", err)
	}
	return nil
}

// install creates a projection. If it is registered already, its table was dropped and it restarts from the beginning.
func (d *definition) install(ctx context.Context, tx pgx.Tx, registered bool) error {
	fail := func(what string, err error) error { return fmt.Errorf("projection: install %s: %s: %w", d, what, err) }
	if d.table != nil && !registered {
		if err := d.table.lossy(); err != nil {
			return fail("check the types", err)
		}
	}
	if d.inline {
		var late bool
		if err := tx.QueryRow(ctx, pgsql.Expand(lateSQL, d.ref.Store), d.types).Scan(&late); err != nil {
			return fail("look for earlier events", err)
		}
		if late {
			return fmt.Errorf("projection: install %s: the log has events of its types, which an inline projection would lack: use a Runner", d)
		}
	}
	if d.table != nil {
		if err := d.table.install(ctx, tx, d.ref.Name); err != nil {
			return fail("create "+d.table.quoted, err)
		}
	}
	if registered {
		if err := d.restart(ctx, tx); err != nil {
			return fail("start again", err)
		}
		return nil
	}
	if d.setup != nil {
		if err := makeSchema(ctx, tx, defaultSchema); err != nil { // where its tables usually go, whatever is installed first
			return fail("create schema "+defaultSchema, err)
		}
		if err := d.setup(ctx, tx); err != nil {
			return fail("Setup", err)
		}
	}
	if err := registry.Register(ctx, tx, registry.Ref(d.ref), d.spec()); err != nil {
		return fail("register", err)
	}
	return nil
}

// restart replays the log into an empty table. Every event is delivered again, so no key stays blocked.
func (d *definition) restart(ctx context.Context, tx pgx.Tx) error {
	if err := registry.Fence(ctx, tx, registry.Ref(d.ref)); err != nil {
		return err
	}
	if err := registry.Reset(ctx, tx, registry.Ref(d.ref), eventstore.Position{}); err != nil {
		return err
	}
	b := &pgx.Batch{}
	b.Queue(guardSQL)
	owner := parking.Owner{Schema: d.ref.Store, Consumer: d.ref.Name, Version: d.ref.Version}
	owner.Reset(b, parking.By{Actor: "projection.Install", Reason: "the projection was started again from the beginning of the log"})
	b.Queue(unguardSQL)
	return tx.SendBatch(ctx, b).Close()
}

// makeSchema looks first: a role that may create tables in a schema need not have the right to create schemas.
func makeSchema(ctx context.Context, tx pgx.Tx, schema string) error {
	var there bool
	if err := tx.QueryRow(ctx, "SELECT EXISTS (SELECT FROM pg_namespace WHERE nspname = $1)", schema).Scan(&there); err != nil || there {
		return err
	}
	_, err := tx.Exec(ctx, "CREATE SCHEMA IF NOT EXISTS "+pgsql.Quote(schema))
	return err
}

func (t *table) install(ctx context.Context, tx pgx.Tx, name string) error {
	plain := pgsql.Quote(t.schema, name)
	if err := makeSchema(ctx, tx, t.schema); err != nil {
		return err
	}
	if _, err := tx.Exec(ctx, t.create); err != nil {
		if pgsql.Is(err, "42P07") { // duplicate_table
			// Its rows are of events that this consumer has not read: folding the log onto them would count twice.
			return fmt.Errorf("the table is there, but was not made by this projection of this store: "+
				"drop it if nothing uses it any more, or set Schema: %w", err)
		}
		return err
	}
	return pointView(ctx, tx, plain, t.quoted)
}

// repointPatience is how long a view waits for its readers at a time.
const repointPatience = 200 * time.Millisecond

// pointView points the plain SQL view at a table. That needs the view for itself for a moment, and while it waits for a
// transaction that has read the view, all new readers queue behind it: so it gives up soon, and tries again until ctx
// ends.
func pointView(ctx context.Context, tx pgx.Tx, plain, table string) error {
	view := "VIEW " + plain + " AS SELECT * FROM " + table
	var exists bool
	var timeout string
	if err := tx.QueryRow(ctx, "SELECT to_regclass($1) IS NOT NULL, current_setting('lock_timeout')", plain).Scan(&exists, &timeout); err != nil {
		return err
	}
	if !exists { // no readers to wait for
		_, err := tx.Exec(ctx, "CREATE "+view)
		return err
	}
	for {
		err := pgx.BeginFunc(ctx, tx, func(sp pgx.Tx) error { return replaceView(ctx, sp, plain, view, timeout) })
		if !pgsql.Is(err, pgsql.LockNotAvailable) {
			return err
		}
		if !backoff.Sleep(ctx, backoff.Jitter(repointPatience*3/2)) {
			return fmt.Errorf("replace the view %s: a transaction that has read it stays open: %w", plain, ctx.Err())
		}
	}
}

// replaceView runs under a short lock timeout, then restores the one from before.
func replaceView(ctx context.Context, tx pgx.Tx, plain, view, before string) error {
	const setTimeout = "SELECT set_config('lock_timeout', $1, true)"
	if _, err := tx.Exec(ctx, setTimeout, fmt.Sprint(repointPatience.Milliseconds())); err != nil {
		return err
	}
	// Replacing works unless columns differ; then the view is made anew, which fails if somebody built on it.
	err := pgx.BeginFunc(ctx, tx, func(sp pgx.Tx) error {
		_, err := sp.Exec(ctx, "CREATE OR REPLACE "+view)
		return err
	})
	if err != nil && !pgsql.Is(err, pgsql.LockNotAvailable) {
		_, err = tx.Exec(ctx, "DROP VIEW IF EXISTS "+plain+"; CREATE "+view)
	}
	if err != nil {
		return fmt.Errorf("replace the view %s: %w", plain, err)
	}
	_, err = tx.Exec(ctx, setTimeout, before)
	return err
}

const (
	missingStore = "the event store's tables are not there"
	missingRow   = "it is not registered in the store"
)

// Check verifies that projections, inline ones included, are installed as defined. It changes nothing and takes two
// statements for any number of them. The error joins a [*NotInstalledError] or [*ShapeError] for each that is not.
func Check(ctx context.Context, pool *pgxpool.Pool, projections ...Definition) error {
	defined, err := define(projections)
	if err != nil || len(defined) == 0 {
		return err
	}
	return check(ctx, pool, defined)
}

func check(ctx context.Context, db pgsql.DB, defined []*definition) error {
	faults, err := inspect(ctx, db, defined)
	return errors.Join(append(faults, err)...)
}

// inspect returns for each definition how the database differs from it, or nil.
func inspect(ctx context.Context, db pgsql.DB, defined []*definition) ([]error, error) {
	refs, faults := make([]registry.Ref, len(defined)), make([]error, len(defined))
	for i, d := range defined {
		refs[i] = registry.Ref(d.ref)
	}
	found, err := registry.LookupAll(ctx, db, refs...)
	switch {
	case pgsql.IsMissing(err):
		for i, ref := range refs {
			faults[i] = &NotInstalledError{ref.Name, ref.Version, missingStore}
		}
		return faults, nil
	case pgsql.Is(err, pgsql.InsufficientPrivilege):
		return nil, fmt.Errorf("projection: check: the role may not read the store: grant it what the store's grants file lists: %w", err)
	case err != nil:
		return nil, fmt.Errorf("projection: check: %w", err)
	}
	tables := make([]string, len(defined))
	for i, d := range defined {
		switch have, want := found[i], d.spec(); {
		case have.Kind == "":
			faults[i] = &NotInstalledError{d.ref.Name, d.ref.Version, missingRow}
		case have.Kind != want.Kind || have.Fingerprint != want.Fingerprint:
			faults[i] = &ShapeError{d.ref.Name, d.ref.Version, have.Kind + ": " + have.Fingerprint, want.Kind + ": " + want.Fingerprint}
		case have.Segments != want.Segments && !d.inline:
			faults[i] = &ShapeError{d.ref.Name, d.ref.Version, fmt.Sprintf("%d segments", have.Segments), "1 segment"}
		case d.table != nil:
			tables[i] = d.table.quoted
		}
	}
	var dropped []int
	if err := db.QueryRow(ctx, droppedSQL, tables).Scan(&dropped); err != nil {
		return nil, fmt.Errorf("projection: check: %w", err)
	}
	for _, i := range dropped {
		faults[i] = &NotInstalledError{refs[i].Name, refs[i].Version, "table " + tables[i] + " is not there"}
	}
	return faults, nil
}

const droppedSQL = `SELECT array_agg(nth - 1) FROM unnest($1::text[]) WITH ORDINALITY AS t(name, nth) WHERE name <> '' AND to_regclass(nullif(name, '')) IS NULL`

const lateSQL = `SELECT EXISTS (SELECT 1 FROM {schema}.events WHERE type = ANY ($1))`
