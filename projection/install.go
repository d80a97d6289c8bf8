package projection

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/versions"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// Install creates the tables of projections and registers them in the store; what is there already stays as it is. It
// needs a role that may create tables and write to the store's schema, and is safe from many processes at once. A
// runner needs no such rights, so programs call Install where they migrate.
//
// A view's tables belong to the role that installs them. When programs run with another role, give it USAGE on the
// schema and SELECT, INSERT, UPDATE and DELETE on its tables, once and for all with ALTER DEFAULT PRIVILEGES.
//
// A new version is built beside the active one: by a [Runner], or by Install itself for an inline view. Readers move to
// it when it has caught up, and older versions stay until they are dropped. Reading the SQL view of a first version fails
// with SQLSTATE DB008 until it has applied the events that existed at installation.
//
// The SQL view of a table with row-level security reads with its reader's rights. Call Install again after enabling
// row-level security by hand: until then, the SQL view refuses the roles that the policies apply to.
//
// The error is a [*ShapeError] when a version is installed with other columns or Tables, in another Schema, or with
// event types whose change would affect its rows. It is a
// [*NotInstalledError] when the store itself is missing. A table that is there without being registered in the store,
// because it is that of another store's projection for example, is refused.
func Install(ctx context.Context, pool *pgxpool.Pool, projections ...Definition) error {
	defined, err := define(projections)
	if err != nil || len(defined) == 0 {
		return err
	}
	var held []versions.Build
	for done := false; !done && err == nil; {
		err = versions.Retry(ctx, func() error {
			// Each statement must see what it has waited for, whatever the role's default isolation.
			return pgx.BeginTxFunc(ctx, pool, pgx.TxOptions{IsoLevel: pgx.ReadCommitted}, func(tx pgx.Tx) (err error) {
				done, err = installAll(ctx, tx, defined, &held)
				return err
			})
		})
	}
	switch err.(type) {
	case nil:
		if err := versions.SecureViews(ctx, pool, defined[0].ref.Store); err != nil {
			return fmt.Errorf("projection: install: secure the SQL views: %w", err)
		}
		return buildInline(ctx, pool, defined)
	case *ShapeError, *NotInstalledError:
	default:
		err = fmt.Errorf("projection: install: %w", err)
	}
	versions.Release(ctx, pool, held)
	return err
}

// installAll installs all definitions in tx. If running versions must be stopped first, it only holds them, adds them
// to held and returns false.
func installAll(ctx context.Context, tx pgx.Tx, defined []*definition, held *[]versions.Build) (done bool, err error) {
	store := defined[0].ref.Store
	if _, err := tx.Exec(ctx, "SELECT pg_advisory_xact_lock($1)", pgsql.LockKey("daybook projection install\x00"+store)); err != nil {
		return false, err
	}
	builds, faults, err := inspect(ctx, tx, defined)
	if err != nil {
		return false, err
	}
	for _, fault := range faults {
		if missing, ok := errors.AsType[*NotInstalledError](fault); fault != nil && (!ok || missing.Missing == missingStore) {
			return false, fault
		}
	}
	if slices.ContainsFunc(defined, func(d *definition) bool { return len(d.ownBuilds(builds)) == 0 }) {
		if builds, err = adopt(ctx, tx, defined); err != nil {
			return false, err
		}
	}
	var exposed, owned []versions.Build
	for i, d := range defined {
		own := d.declared()
		owned = append(owned, own)
		for _, b := range versions.Named(builds, d.ref.Name) {
			if faults[i] != nil && d.mayClear(b) {
				exposed = append(exposed, b)
			}
			if b.Adopted && b.IsView() && b.Home == own.Home && b.Tables == nil { // a rollback publishes it
				owned = append(owned, b)
			}
		}
	}
	if len(exposed) > len(*held) {
		// The holds are committed first. Otherwise Setup would wait for a running batch, and the batch for its fenced segment.
		for _, b := range exposed {
			if err := registry.Hold(ctx, tx, b.Ref, versions.HoldTime); err != nil {
				return false, err
			}
		}
		*held = exposed
		return false, nil
	}
	for i, d := range defined {
		if err := d.install(ctx, tx, builds, faults[i] != nil); err != nil {
			return false, fmt.Errorf("%s: %w", d, err)
		}
	}
	return true, versions.Delegate(ctx, tx, owned)
}

// mayClear reports whether the Setup of d could empty the tables of another version.
func (d *definition) mayClear(b versions.Build) bool {
	return d.setup != nil && !b.IsView() && len(b.Tables) == 0
}

// install creates d if it is missing, and stores the changes that need no new version.
func (d *definition) install(ctx context.Context, tx pgx.Tx, builds []versions.Build, missing bool) (err error) {
	// An unchanged definition takes no lock, so that starting a process does not wait for a running switch.
	if missing || slices.ContainsFunc(d.ownBuilds(builds), d.outdated) {
		if builds, err = versions.Lock(ctx, tx, d.ref.Store, d.ref.Name); err != nil {
			return err
		}
		if missing {
			err = d.create(ctx, tx, builds)
		} else {
			err = d.update(ctx, tx, builds)
		}
	}
	if err == nil {
		err = versions.DeclareErasure(ctx, tx, registry.Ref(d.ref), d.erasure)
	}
	if err != nil || d.table == nil {
		return err
	}
	return d.ensureIndexes(ctx, tx)
}

// create makes the tables of d. If it is registered already, its table was dropped and it restarts from the beginning.
func (d *definition) create(ctx context.Context, tx pgx.Tx, builds []versions.Build) error {
	if d.table == nil {
		return d.createHandlers(ctx, tx, builds)
	}
	stored, registered := versions.Find(builds, d.ref.Version)
	if err := d.table.Lossy(); err != nil && !registered {
		return fmt.Errorf("check the types: %w", err)
	}
	if err := d.createTable(ctx, tx); err != nil {
		return fmt.Errorf("create %s: %w", d.table.Quoted, err)
	}
	if registered {
		return versions.Restart(ctx, tx, stored, d.types)
	}
	return versions.Add(ctx, tx, d.declared(), builds)
}

func (d *definition) createHandlers(ctx context.Context, tx pgx.Tx, others []versions.Build) error {
	if d.inline {
		var late bool
		if err := tx.QueryRow(ctx, pgsql.Expand(lateSQL, d.ref.Store), d.types).Scan(&late); err != nil {
			return fmt.Errorf("look for earlier events: %w", err)
		}
		if late {
			return errors.New("the log has events of its types, which an inline projection would lack: use a Runner")
		}
	}
	for _, other := range others {
		if d.mayClear(other) { // its hold could expire during Setup
			if err := registry.Fence(ctx, tx, other.Ref); err != nil {
				return err
			}
		}
	}
	b := d.declared()
	claimed, overwrites, err := d.runSetup(ctx, tx, b)
	if err != nil {
		return fmt.Errorf("run Setup: %w", err)
	}
	b.Claimed = claimed
	if err := versions.Add(ctx, tx, b, others); err != nil || !overwrites {
		return err
	}
	return versions.Overwrite(ctx, tx, b.Ref)
}

const lateSQL = `SELECT EXISTS (SELECT 1 FROM {schema}.events WHERE type = ANY ($1))`

// makeSchema looks first: a role that may create tables in a schema need not have the right to create schemas.
func makeSchema(ctx context.Context, tx pgx.Tx, schema string) error {
	var there bool
	if err := tx.QueryRow(ctx, "SELECT EXISTS (SELECT FROM pg_namespace WHERE nspname = $1)", schema).Scan(&there); err != nil || there {
		return err
	}
	_, err := tx.Exec(ctx, "CREATE SCHEMA IF NOT EXISTS "+pgsql.Quote(schema))
	return err
}

func (d *definition) createTable(ctx context.Context, tx pgx.Tx) error {
	if err := makeSchema(ctx, tx, d.table.Schema); err != nil {
		return err
	}
	plain := pgsql.Quote(d.table.Schema, d.ref.Name)
	var taken bool
	batch := &pgx.Batch{}
	batch.Queue(pgsql.Expand(nameTakenSQL, d.ref.Store), plain, d.table.Schema, d.ref.Name).QueryRow(func(row pgx.Row) error { return row.Scan(&taken) })
	batch.Queue(d.table.CreateSQL)
	err := tx.SendBatch(ctx, batch).Close()
	switch {
	case pgsql.Is(err, "42P07"): // duplicate_table
		// Its rows are of events that this consumer has not read: folding the log onto them would count twice.
		return fmt.Errorf("the table is there, but was not made by this projection of this store: "+
			"drop it if nothing uses it any more, or set Schema: %w", err)
	case err == nil && taken:
		return fmt.Errorf("its SQL view needs the name %s, which belongs to a table: rename that table, or change Name or Schema", plain)
	}
	return err
}

const nameTakenSQL = `
SELECT EXISTS (SELECT FROM pg_class WHERE oid = to_regclass($1) AND relkind <> 'v')
    OR EXISTS (SELECT FROM {schema}.projection_versions WHERE home = $2 AND consumer <> $3 AND $3 = ANY (tables))`
