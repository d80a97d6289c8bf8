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
	"github.com/daybook-go/daybook/projection/internal/wire"
)

// Values of [NotInstalledError.Missing].
const (
	missingStore = "the event store's tables are missing"
	missingRow   = "it is not registered in the store"
)

// Check verifies that the projections, including inline ones, are installed as defined. It changes nothing and normally
// takes two round trips for any number of projections. The error joins a [*NotInstalledError] or [*ShapeError] for each
// mismatch.
func Check(ctx context.Context, pool *pgxpool.Pool, projections ...Definition) error {
	defined, err := define(projections)
	if err != nil || len(defined) == 0 {
		return err
	}
	return check(ctx, pool, defined)
}

func check(ctx context.Context, db pgsql.DB, defined []*definition) error {
	_, mismatches, err := inspect(ctx, db, defined)
	return errors.Join(append(mismatches, err)...)
}

// inspect returns the stored builds and one error per definition, which is nil if the database matches the definition.
func inspect(ctx context.Context, db pgsql.DB, defined []*definition) ([]versions.Build, []error, error) {
	refs, tables, mismatches := make([]registry.Ref, len(defined)), make([]string, len(defined)), make([]error, len(defined))
	for i, d := range defined {
		refs[i] = registry.Ref(d.ref)
		if d.table != nil {
			tables[i] = d.table.Quoted
		}
	}
	var builds []versions.Build
	var dropped []int
	found, err := registry.LookupAll(ctx, db, refs...)
	if err == nil {
		batch := &pgx.Batch{}
		versions.QueueList(batch, &builds, refs[0].Store, definedNames(defined)...)
		batch.Queue(droppedSQL, tables).QueryRow(func(row pgx.Row) error { return row.Scan(&dropped) })
		err = db.SendBatch(ctx, batch).Close()
	}
	switch {
	case pgsql.IsMissing(err):
		for i, ref := range refs {
			mismatches[i] = &NotInstalledError{ref.Name, ref.Version, missingStore}
		}
		return nil, mismatches, nil
	case pgsql.Is(err, pgsql.InsufficientPrivilege):
		return nil, nil, fmt.Errorf("projection: check: the role may not read the store or the read models: grant it USAGE on their schema and the privileges in the store's grants file: %w", err)
	case err != nil:
		return nil, nil, fmt.Errorf("projection: check: %w", err)
	}
	for i, d := range defined {
		stored, _ := versions.Find(versions.Named(builds, d.ref.Name), d.ref.Version)
		switch have, want := found[i], d.declared(); {
		case have.Kind == "":
			mismatches[i] = &NotInstalledError{d.ref.Name, d.ref.Version, missingRow}
		case have.Kind != want.Kind || have.Fingerprint != want.Fingerprint:
			mismatches[i] = &ShapeError{d.ref.Name, d.ref.Version, have.Kind + ": " + have.Fingerprint, want.Kind + ": " + want.Fingerprint}
		case !slices.Equal(stored.Tables, want.Tables):
			mismatches[i] = d.shapeError("Tables", stored.Tables, want.Tables)
		case slices.Contains(dropped, i):
			mismatches[i] = &NotInstalledError{d.ref.Name, d.ref.Version, "table " + tables[i] + " does not exist"}
		case d.shape != nil && !slices.Equal(stored.Fields, d.shape):
			mismatches[i] = d.shapeError("windows and columns", stored.Fields, d.shape)
		case len(wire.LostFields(stored.Fields, want.Fields)) > 0:
			mismatches[i] = d.shapeError("jsonb fields", wire.LostFields(stored.Fields, want.Fields), wire.LostFields(want.Fields, stored.Fields))
		default:
			if ok, err := versions.AcceptsTypes(ctx, db, stored, d.types); err != nil {
				return nil, nil, fmt.Errorf("projection: check %s: %w", d, err)
			} else if !ok {
				mismatches[i] = d.shapeError("event types", stored.Types, d.types)
			}
		}
	}
	return builds, mismatches, nil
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

// droppedSQL returns the zero-based indexes of the tables in $1 that do not exist. It ignores empty names.
const droppedSQL = `SELECT array_agg(nth - 1) FROM unnest($1::text[]) WITH ORDINALITY AS t(name, nth) WHERE name <> '' AND to_regclass(nullif(name, '')) IS NULL`
