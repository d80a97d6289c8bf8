package projection

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/projection/handlertx"
	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/registry"
	"github.com/daybook-go/daybook/internal/worker/service"
)

// Install creates the tables of the projections and registers them in the event store. It is idempotent, and safe to
// call from several processes at once. App.Migrate calls it.
//
// Install needs a role that may create tables and write to the store's schema. A [runner] does not need to create
// tables, so call Install with your migrations. A view's tables belong to the installing role. If the application uses
// another role, grant that role USAGE on the schema and SELECT, INSERT, UPDATE and DELETE on its tables; ALTER DEFAULT
// PRIVILEGES covers future versions.
//
// A new version is built beside the active one, by a runner or, for an inline view, by Install itself. Readers switch
// to it when it has caught up. Older versions remain until they are dropped. The SQL view of a first version fails with
// SQLSTATE DB008 until the projection has applied the events that existed at installation.
//
// The tables refuse TRUNCATE with SQLSTATE DB013, unless the projection's own Setup, handlers or OnForget run it.
//
// If a table has row-level security, its SQL view uses the reader's privileges. After enabling row-level security
// manually, call Install again. Until then, the SQL view rejects the roles that the policies apply to.
//
// Install returns a [*ShapeError] if the version is already installed with different columns, Tables or Schema, or if a
// change of its event types would affect its rows. It returns a [*NotInstalledError] if the store has not been
// migrated. It also fails if a table exists but is not registered in this store, for example because it belongs to a
// projection of another store.
func (internals) Install(ctx context.Context, pool *pgxpool.Pool, projections ...Definition) error {
	defined, err := define(projections)
	if err != nil || len(defined) == 0 {
		return err
	}
	var held []versions.Build
	var before storeFacts
	for done := false; !done && err == nil; {
		err = pgsql.RetryContention(ctx, func() error {
			// Each statement must see the changes of the transactions it waited for, regardless of the role's default
			// isolation level.
			return pgsql.Transact(ctx, pool, pgsql.MaintenanceTx(), func(tx pgx.Tx) (err error) {
				done, before, err = installAll(ctx, tx, defined, &held)
				return err
			})
		})
	}
	switch err.(type) {
	case nil:
		onlyViews := !slices.ContainsFunc(defined, func(d *definition) bool { return d.table == nil })
		if onlyViews && !before.hasProjections && !before.hasTenants { // a new view is secured and guarded from the start
			return buildInline(ctx, pool, defined)
		}
		if before.hasTenants {
			if err := restrictTables(ctx, pool, defined); err != nil {
				return err
			}
		}
		if err := versions.SecureViews(ctx, pool, defined[0].ref.Store); err != nil {
			return fmt.Errorf("projection: install: secure the SQL views: %w", err)
		}
		if err := guardTables(ctx, pool, defined[0].ref.Store); err != nil {
			return err
		}
		return buildInline(ctx, pool, defined)
	case *ShapeError, *NotInstalledError:
	default:
		err = fmt.Errorf("projection: install: %w", err)
	}
	versions.Release(ctx, pool, held)
	return err
}

// restrictTables brings the tenants' protection of existing tables up to date. It is not part of the installing
// transaction, which would hold the locks of all tables at once.
func restrictTables(ctx context.Context, pool *pgxpool.Pool, defined []*definition) error {
	if err := versions.RestrictAll(ctx, pool, defined[0].ref.Store, definedNames(defined)); err != nil {
		return fmt.Errorf("projection: install: restrict the tables to tenants: %w", err)
	}
	return nil
}

// guardTables makes existing tables refuse TRUNCATE. A busy table does not keep a process from starting.
func guardTables(ctx context.Context, pool *pgxpool.Pool, store string) error {
	busy, err := versions.GuardTables(ctx, pool, store)
	if err != nil {
		return fmt.Errorf("projection: install: guard the tables against TRUNCATE: %w", err)
	}
	if len(busy) > 0 {
		slog.WarnContext(ctx, "tables of projections were busy, and do not refuse TRUNCATE yet: call App.Migrate again", "tables", busy)
	}
	return nil
}

// installAll installs all definitions in tx. If running versions must be stopped first, it only puts them on hold,
// records them in held and returns false. The caller then commits and calls it again. Once done, it also describes the
// store as it found it.
func installAll(ctx context.Context, tx pgx.Tx, defined []*definition, held *[]versions.Build) (done bool, facts storeFacts, err error) {
	store := defined[0].ref.Store
	if _, err := tx.Exec(ctx, "SELECT pg_advisory_xact_lock($1)", pgsql.LockKey("daybook projection install\x00"+store)); err != nil {
		return false, facts, err
	}
	// A new index or a Setup may need a table that is in use.
	if _, err := tx.Exec(ctx, pgsql.ShortLockWaitSQL); err != nil {
		return false, facts, err
	}
	builds, mismatches, facts, err := inspect(ctx, tx, defined)
	if err != nil {
		return false, facts, err
	}
	for _, mismatch := range mismatches {
		if missing, ok := errors.AsType[*NotInstalledError](mismatch); mismatch != nil && (!ok || missing.Missing == missingStore) {
			return false, facts, mismatch
		}
	}
	if slices.ContainsFunc(defined, func(d *definition) bool { return len(d.ownBuilds(builds)) == 0 }) {
		if builds, err = adopt(ctx, tx, defined); err != nil {
			return false, facts, err
		}
	}
	defined = slices.Clone(defined)
	var atRisk, owned []versions.Build
	for i, d := range defined {
		defined[i], _ = d.in(facts.hasTenants) // inspect has returned any error
		own := defined[i].declared()
		owned = append(owned, own)
		for _, b := range versions.Named(builds, d.ref.Name) {
			if mismatches[i] != nil && d.mayClear(b) {
				atRisk = append(atRisk, b)
			}
			if b.Adopted && b.IsView() && b.Home == own.Home && b.Tables == nil { // a version from an earlier release also needs the DDL function, in case of a rollback to it
				owned = append(owned, b)
			}
		}
	}
	if len(atRisk) > len(*held) {
		// Commit the holds before running Setup. Otherwise there could be a deadlock: Setup would wait for a table that
		// a running batch has locked, and the batch would wait for the segment row that tx has locked.
		for _, b := range atRisk {
			if err := registry.Hold(ctx, tx, b.Ref, versions.HoldTime); err != nil {
				return false, facts, err
			}
		}
		*held = atRisk
		return false, facts, nil
	}
	for i, d := range defined {
		missing, current := mismatches[i] != nil, builds
		if facts.hasTenants && !missing {
			current, err = d.confineInstalled(ctx, tx, builds)
		}
		if err == nil {
			err = d.install(ctx, tx, current, missing)
		}
		if err == nil && facts.hasTenants && missing {
			err = d.declared().RestrictToTenants(ctx, tx)
		}
		if err != nil {
			return false, facts, fmt.Errorf("%s: %w", d, err)
		}
	}
	return true, facts, versions.Delegate(ctx, tx, owned)
}

// mayClear reports whether the Setup of d could empty the tables of b, another version.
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
	if active, _ := versions.ActiveOf(d.ownBuilds(builds)); !missing && active.Version != d.ref.Version { // an active version has its indexes
		if err := d.declared().ReleaseLostIndexes(ctx, tx); err != nil {
			return err
		}
	}
	return d.table.EnsureIndexes(ctx, tx, d.indexes)
}

// create creates the tables of d. If d is already registered, its table was dropped, so it restarts from the beginning
// of the log.
func (d *definition) create(ctx context.Context, tx pgx.Tx, builds []versions.Build) error {
	if d.table == nil {
		return d.createHandlers(ctx, tx, builds)
	}
	stored, registered := versions.Find(builds, d.ref.Version)
	if err := d.table.Lossy(); err != nil && !registered {
		return fmt.Errorf("check the types: %w", err)
	}
	if i := slices.IndexFunc(builds, func(b versions.Build) bool { return b.Role == versions.Active }); i >= 0 {
		if err := d.table.CheckPublications(ctx, tx, builds[i].Home, builds[i].Storage()); err != nil {
			return err
		}
	}
	if err := d.createTable(ctx, tx); err != nil {
		return fmt.Errorf("create %s: %w", d.table.Quoted, err)
	}
	if registered {
		if err := stored.DropStandIns(ctx, tx); err != nil {
			return err
		}
		return versions.Restart(ctx, tx, stored, d.types)
	}
	return versions.Add(ctx, tx, d.declared(), builds)
}

// createHandlers runs the Setup of a handler projection and registers the version.
func (d *definition) createHandlers(ctx context.Context, tx pgx.Tx, others []versions.Build) error {
	if d.inline {
		earlier, err := eventlog.Reader{DB: tx, Schema: d.ref.Store}.FindType(ctx, d.types, 0)
		if err != nil {
			return fmt.Errorf("look for earlier events: %w", err)
		}
		if earlier != "" {
			return errors.New("the log has events of its types, which an inline projection would miss: remove Inline, so that it is built from the log")
		}
	}
	return d.setUpHandlers(ctx, tx, others)
}

func (d *definition) setUpHandlers(ctx context.Context, tx pgx.Tx, others []versions.Build) error {
	for _, other := range others {
		if d.mayClear(other) { // fence its workers, because the hold on them could expire during Setup
			if err := registry.Fence(ctx, tx, other.Ref); err != nil {
				return err
			}
		}
	}
	b := d.declared()
	claimed, overwrites, err := d.runSetup(ctx, tx, b)
	if err != nil && d.eventTable() != nil {
		return fmt.Errorf("create the event table: %w", err)
	} else if err != nil {
		return fmt.Errorf("run Setup: %w", err)
	}
	b.Claimed = claimed
	if err := versions.Add(ctx, tx, b, others); err != nil || !overwrites {
		return err
	}
	return versions.Overwrite(ctx, tx, b.Ref)
}

// ensureSchema creates a schema if it is missing. It checks first, because a role that may create tables in a schema may
// lack the privilege to create schemas.
func ensureSchema(ctx context.Context, tx pgx.Tx, schema string) error {
	var exists bool
	if err := tx.QueryRow(ctx, "SELECT EXISTS (SELECT FROM pg_namespace WHERE nspname = $1)", schema).Scan(&exists); err != nil || exists {
		return err
	}
	_, err := tx.Exec(ctx, "CREATE SCHEMA IF NOT EXISTS "+pgsql.Quote(schema))
	return err
}

func (d *definition) createTable(ctx context.Context, tx pgx.Tx) error {
	if err := ensureSchema(ctx, tx, d.table.Schema); err != nil {
		return err
	}
	sqlView := pgsql.Quote(d.table.Schema, d.ref.Name)
	var taken bool
	batch := &pgx.Batch{}
	batch.Queue(pgsql.Expand(nameTakenSQL, d.ref.Store), sqlView, d.table.Schema, d.ref.Name).QueryRow(func(row pgx.Row) error { return row.Scan(&taken) })
	batch.Queue(d.table.CreateSQL)
	err := tx.SendBatch(ctx, batch).Close()
	switch {
	case pgsql.Is(err, "42P07"): // duplicate_table
		// The existing rows may already include events of the log, which a replay would count twice.
		return fmt.Errorf("the table exists, but does not belong to this projection in this store: "+
			"drop it if it is unused, or set Schema: %w", err)
	case err == nil && taken:
		return fmt.Errorf("its SQL view needs the name %s, which belongs to a table: rename that table, or change Name or Schema", sqlView)
	}
	return err
}

// nameTakenSQL reports whether the name of a view's SQL view belongs to a table, or to the Tables of another
// projection.
const nameTakenSQL = `
SELECT EXISTS (SELECT FROM pg_class WHERE oid = to_regclass($1) AND relkind <> 'v')
    OR EXISTS (SELECT FROM {schema}.projection_versions WHERE home = $2 AND consumer <> $3 AND $3 = ANY (tables))`

func (p Projection) checkTables() error {
	var f service.ConfigErrors
	f.Require(len(p.Tables) == 0 || p.Setup != nil, "field Setup: is nil: it must create the Tables %q", p.Tables)
	for i, name := range p.Tables {
		f.Require(nameForm.MatchString(name) && !tableForm.MatchString(name),
			"field Tables: %q: want 1 to 48 of a-z, 0-9 and _, a letter first, without a schema or a suffix like \"_v1\"", name)
		f.Require(slices.Index(p.Tables, name) == i, "field Tables: %q is listed twice: remove one", name)
	}
	return f.Err()
}

// runSetup creates the tables of build b. If b may share tables with another version, claimed is not nil and lists the
// tables that Setup created or cleared, into which b can safely replay the log. overwrites is true if Setup deleted the
// rows of the other versions.
func (d *definition) runSetup(ctx context.Context, tx pgx.Tx, b versions.Build) (claimed []string, overwrites bool, err error) {
	others, err := versions.List(ctx, tx, b.Store, b.Name)
	if err != nil {
		return nil, false, err
	}
	others = slices.DeleteFunc(others, func(o versions.Build) bool { return o.Version == b.Version })
	setup := func(ctx context.Context, tx pgx.Tx) error {
		if d.setup == nil {
			return nil
		}
		if err := ensureSchema(ctx, tx, defaultSchema); err != nil {
			return err
		}
		if len(d.tables) == 0 {
			return d.setup(ctx, tx)
		}
		if err := d.checkTableNames(ctx, tx, others); err != nil {
			return err
		}
		if err := handlertx.CreateSchema(ctx, tx, b.Store, b.Storage(), d.tables, d.setup); err != nil {
			return err
		}
		return d.confineNew(ctx, tx, b)
	}
	if len(others) == 0 {
		return nil, false, setup(ctx, tx)
	}
	claimed, overwrites, err = handlertx.Observe(ctx, tx, setup)
	for _, table := range claimed {
		for _, o := range others {
			if len(o.Tables) > 0 && strings.HasPrefix(table, pgsql.Quote(o.Storage())+".") {
				return nil, false, fmt.Errorf("it changes %s, which belongs to version %d: remove that statement", table, o.Number())
			}
		}
	}
	mayShare := func(o versions.Build) bool { return !o.IsView() && len(o.Tables) == 0 && !o.Overwritten }
	if len(d.tables) > 0 && !slices.ContainsFunc(others, mayShare) {
		claimed = nil
	}
	return claimed, overwrites, err
}

// checkTableNames rejects a table whose name is in use in the schema readmodels, unless the name can belong to another
// version of this projection.
func (d *definition) checkTableNames(ctx context.Context, tx pgx.Tx, others []versions.Build) error {
	for _, name := range d.tables {
		var exists, foreign bool
		if err := tx.QueryRow(ctx, pgsql.Expand(tableNameSQL, d.ref.Store), defaultSchema, name, d.ref.Name).Scan(&exists, &foreign); err != nil {
			return err
		}
		inherited := slices.ContainsFunc(others, func(o versions.Build) bool { return len(o.Tables) == 0 || slices.Contains(o.Tables, name) })
		if taken := foreign || exists && !inherited; taken && d.eventTable() != nil {
			return fmt.Errorf("the name is taken in schema %s, which all Apps of a database share: pass another to App.EventTable", defaultSchema)
		} else if taken {
			return fmt.Errorf("field Tables: %q: the name is taken in schema %s: choose another", name, defaultSchema)
		}
	}
	return nil
}

// tableNameSQL reports whether the relation $1.$2 exists, and whether a projection other than $3 uses that name.
const tableNameSQL = `
SELECT to_regclass(format('%I.%I', $1::text, $2::text)) IS NOT NULL,
       EXISTS (SELECT FROM {schema}.projection_versions v JOIN {schema}.consumers c USING (consumer, version)
                WHERE consumer <> $3 AND v.home = $1 AND ($2 = ANY (v.tables) OR consumer = $2 AND c.fingerprint <> 'handlers'))`
