package projection

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/projection/wire"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// Values of [NotInstalledError.Missing].
const (
	missingStore = "the event store's tables are missing"
	missingRow   = "it is not registered in the store"
)

// Check verifies that the projections, including inline ones, are installed as defined. It changes nothing and normally
// takes two round trips for any number of projections. The error joins a [*NotInstalledError] or [*ShapeError] for each
// mismatch.
func (internals) Check(ctx context.Context, pool *pgxpool.Pool, projections ...Definition) error {
	defined, err := define(projections)
	if err != nil || len(defined) == 0 {
		return err
	}
	_, mismatches, _, err := inspect(ctx, pool, defined)
	for _, d := range defined {
		mismatches = append(mismatches, d.checkEventTable(ctx, pool))
	}
	return errors.Join(append(mismatches, err)...)
}

func check(ctx context.Context, db pgsql.DB, defined []*definition) error {
	_, mismatches, _, err := inspect(ctx, db, defined)
	return errors.Join(append(mismatches, err)...)
}

// storeFacts is what [inspect] learns about the store as a whole.
type storeFacts struct{ hasTenants, hasProjections bool }

// inspect returns the stored builds and one error per definition, which is nil if the database matches the definition.
func inspect(ctx context.Context, db pgsql.DB, defined []*definition) ([]versions.Build, []error, storeFacts, error) {
	refs, tables, mismatches := make([]registry.Ref, len(defined)), make([]string, len(defined)), make([]error, len(defined))
	for i, d := range defined {
		refs[i] = registry.Ref(d.ref)
		if d.table != nil {
			tables[i] = d.table.Quoted
		}
	}
	var builds []versions.Build
	var dropped []int
	var facts storeFacts
	found, err := registry.LookupAll(ctx, db, refs...)
	if err == nil {
		batch := &pgx.Batch{}
		versions.QueueList(batch, &builds, refs[0].Store, definedNames(defined)...)
		batch.Queue(pgsql.Expand(droppedSQL, refs[0].Store), tables).QueryRow(func(row pgx.Row) error {
			return row.Scan(&dropped, &facts.hasTenants, &facts.hasProjections)
		})
		err = db.SendBatch(ctx, batch).Close()
	}
	switch {
	case pgsql.IsMissing(err):
		for i, ref := range refs {
			mismatches[i] = &NotInstalledError{ref.Name, ref.Version, missingStore}
		}
		return nil, mismatches, facts, nil
	case pgsql.Is(err, pgsql.InsufficientPrivilege):
		return nil, nil, facts, fmt.Errorf("projection: check: the role may not read the store or the read models: grant it USAGE on their schema and the privileges in the store's grants file: %w", err)
	case err != nil:
		return nil, nil, facts, fmt.Errorf("projection: check: %w", err)
	}
	for i, d := range defined {
		stored, _ := versions.Find(versions.Named(builds, d.ref.Name), d.ref.Version)
		d, err := d.in(facts.hasTenants)
		if err != nil {
			return nil, nil, facts, err
		}
		switch have, want := found[i], d.declared(); {
		case have.Kind == "":
			mismatches[i] = &NotInstalledError{d.ref.Name, d.ref.Version, missingRow}
		case have.Kind != want.Kind || have.Fingerprint != want.Fingerprint:
			mismatches[i] = &ShapeError{d.ref.Name, d.ref.Version, string(have.Kind) + ": " + have.Fingerprint, string(want.Kind) + ": " + want.Fingerprint}
		case !slices.Equal(stored.Tables, want.Tables):
			mismatches[i] = d.shapeError("Tables", stored.Tables, want.Tables)
		case slices.Contains(dropped, i):
			mismatches[i] = &NotInstalledError{d.ref.Name, d.ref.Version, "table " + tables[i] + " does not exist"}
		case d.shape != nil && !stored.HasShape(d.shape):
			mismatches[i] = d.shapeError("windows and columns", stored.Fields, d.shape)
		case len(wire.LostFields(stored.Fields, want.Fields)) > 0,
			d.table != nil && stored.Fields != nil && len(wire.LostFields(want.Fields, stored.Fields)) > 0:
			mismatches[i] = d.shapeError("jsonb fields", wire.LostFields(stored.Fields, want.Fields), wire.LostFields(want.Fields, stored.Fields))
		default:
			if ok, err := versions.AcceptsTypes(ctx, db, stored, d.types); err != nil {
				return nil, nil, facts, fmt.Errorf("projection: check %s: %w", d, err)
			} else if !ok {
				mismatches[i] = d.shapeError("event types", stored.Types, d.types)
			}
		}
	}
	return builds, mismatches, facts, nil
}

// shapeError returns the [*ShapeError] for a property whose stored value differs from the definition.
func (d *definition) shapeError(property string, have, want []string) error {
	return &ShapeError{d.ref.Name, d.ref.Version, fmt.Sprintf("%s %q", property, have), fmt.Sprintf("%s %q", property, want)}
}

func definedNames(defined []*definition) (names []string) {
	for _, d := range defined {
		names = append(names, d.ref.Name)
	}
	return names
}

// droppedSQL returns the zero-based indexes of the tables in $1 that do not exist. It ignores empty names. The
// other columns are the [storeFacts].
var droppedSQL = `SELECT array_agg(nth - 1), ` + tenantsql.HasTenantsSQL + `,
       EXISTS (SELECT FROM {schema}.consumers c WHERE ` + registry.KindSQL("c.kind", registry.Kind.IsProjection) + `)
  FROM unnest($1::text[]) WITH ORDINALITY AS t(name, nth) WHERE name <> '' AND to_regclass(nullif(name, '')) IS NULL`

// ownBuilds returns the builds of d: its version and that version's shadow.
func (d *definition) ownBuilds(builds []versions.Build) []versions.Build {
	return slices.DeleteFunc(versions.Named(builds, d.ref.Name), func(b versions.Build) bool { return b.Number() != d.ref.Version })
}

func (d *definition) typesChanged(b versions.Build) bool {
	return b.Types == nil || b.Fields == nil && d.table.Fields() != nil || len(b.ChangedTypes(d.types)) > 0 || b.LacksLateRule()
}

// outdated reports whether the stored build b may differ from d, so that [definition.update] must run.
func (d *definition) outdated(b versions.Build) bool {
	return d.typesChanged(b) || !b.Prepared || d.segments != 0 && d.segments != b.Segments ||
		b.Role == versions.Building && b.Intent != d.declared().Intent || b.CompatibleWith != d.compatibleWith
}

// update stores the changes of an installed definition. The caller holds [versions.Lock].
func (d *definition) update(ctx context.Context, tx pgx.Tx, builds []versions.Build) error {
	for _, b := range d.ownBuilds(builds) {
		if !b.IsInline() && versions.MaySegment(b) {
			if err := registry.Resegment(ctx, tx, b.Ref, d.segments); err != nil {
				return err
			}
		}
		if err := versions.SetIntent(ctx, tx, b, d.declared().Intent); err != nil {
			return err
		}
		if err := versions.SetCompatibility(ctx, tx, b, d.compatibleWith); err != nil {
			return err
		}
		if !b.Prepared {
			if err := d.prepare(ctx, tx, b, true); err != nil {
				return err
			}
		}
	}
	return d.storeTypes(ctx, tx, builds)
}

// storeTypes records the event types and jsonb fields of d. It returns a [*ShapeError] if the change needs a new
// version.
func (d *definition) storeTypes(ctx context.Context, tx pgx.Tx, builds []versions.Build) error {
	for _, b := range d.ownBuilds(builds) {
		if err := versions.RecordFields(ctx, tx, b, d.table.Fields()); err != nil {
			return err
		}
		if ok, err := versions.SetTypes(ctx, tx, b, d.types); err != nil {
			return err
		} else if !ok {
			return d.shapeError("event types", b.Types, d.types)
		}
		gained := slices.DeleteFunc(b.ChangedTypes(d.types), func(t string) bool { return slices.Contains(b.Types, t) })
		if b.IsInline() && !b.IsView() && len(gained) > 0 { // Install has no logger of its own
			slog.WarnContext(ctx, "inline handler projection has new event types, which older replicas skip: replace them before they append such events",
				"consumer", b.Name, "version", b.Version, "types", gained)
		}
	}
	if !slices.ContainsFunc(d.ownBuilds(builds), versions.Build.LacksLateRule) {
		return nil
	}
	return versions.SetLateRule(ctx, tx, registry.Ref(d.ref), d.shape)
}

// adopt registers any builds that an earlier release installed, and returns all builds of the definitions.
func adopt(ctx context.Context, db pgsql.DB, defined []*definition) ([]versions.Build, error) {
	store, names := defined[0].ref.Store, definedNames(defined)
	if err := versions.Adopt(ctx, db, store, names...); err != nil {
		return nil, err
	}
	return versions.List(ctx, db, store, names...)
}

// reconcile stores the event types of the definitions when a runner starts, because code can be deployed without
// Install. It also requests a retry of failed switches.
func reconcile(ctx context.Context, pool *pgxpool.Pool, defined []*definition) error {
	builds, err := adopt(ctx, pool, defined)
	for _, d := range defined {
		err = errors.Join(err, versions.RetrySwitches(ctx, pool, builds, registry.Ref(d.ref)), versions.DeclareErasure(ctx, pool, registry.Ref(d.ref), d.erasure))
		if slices.ContainsFunc(d.ownBuilds(builds), d.typesChanged) {
			err = errors.Join(err, versions.Transact(ctx, pool, d.ref.Store, d.ref.Name, func(tx pgx.Tx, builds []versions.Build) error {
				return d.storeTypes(ctx, tx, builds)
			}))
		}
	}
	return err
}

// maintain does background work on a build other than following the log. It folds old or queued events into an inline
// view for up to about a second, or creates the tables of a shadow.
func (d *definition) maintain(ctx context.Context, pool *pgxpool.Pool, b versions.Build) error {
	if d.inline {
		for start := time.Now(); time.Since(start) < time.Second; {
			if more, err := d.advanceInline(ctx, pool, b.Ref); err != nil || !more {
				return err
			}
		}
		return nil
	}
	if b.Prepared {
		return nil
	}
	return versions.Transact(ctx, pool, b.Store, b.Name, func(tx pgx.Tx, builds []versions.Build) error {
		shadow, ok := versions.Find(builds, b.Version)
		if !ok || shadow.Prepared {
			return nil
		}
		return d.prepare(ctx, tx, shadow, false)
	})
}

// prepare runs Setup for the shadow of a handler projection. It records a failure on the shadow instead of returning
// it, so that a failed rebuild cannot prevent a process from starting.
//
// The rebuild must not start while an erasure is cleaning the read models that the projection reads. prepare then does
// nothing, unless early is true. In that case it creates the tables without starting the rebuild, because the workers
// may lack the privilege to create them later.
func (d *definition) prepare(ctx context.Context, tx pgx.Tx, shadow versions.Build, early bool) error {
	waits, err := versions.AwaitsSources(ctx, tx, shadow.Store, shadow.Name)
	if err != nil || waits && !early {
		return err
	}
	err = pgx.BeginFunc(ctx, tx, func(tx pgx.Tx) error {
		created, err := versions.HasShadowSchema(ctx, tx, shadow)
		if err == nil && !created {
			_, _, err = d.runSetup(ctx, tx, shadow)
		}
		if err != nil {
			return err
		}
		if waits {
			return versions.SetProblem(ctx, tx, shadow, "")
		}
		return versions.Prepare(ctx, tx, shadow)
	})
	if err == nil || pgsql.IsTransient(err) {
		return err
	}
	return versions.SetProblem(ctx, tx, shadow, "Setup has not created its tables: "+err.Error())
}
