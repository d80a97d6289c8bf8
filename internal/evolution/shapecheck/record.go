package shapecheck

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/evolution/shape"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
)

// record is a row of the table shapes. It grows with the changes to the code, and not with the data.
type record struct {
	Accepted []string      `json:"accepted"` // fingerprints of the releases that passed the check
	Declared []shape.Entry `json:"declared"` // shapes that those releases may have written
	Stored   []shape.Entry `json:"stored"`   // shapes derived from the events up to Position
	Position int64         `json:"position"`
	Ignored  []string      `json:"ignored,omitempty"` // types that were accepted despite problems

	Personal map[string][]string `json:"personal,omitempty"` // fields that were ever tagged, by type; erasures read the names

	row      *Row
	imported bool // an import has added events above Position
}

// advance records the code's entries and the survey of the events up to position. It removes the declarations that the
// suspected changes concern, because no stored data has those shapes.
func (r *record) advance(s Scope, survey *shape.Survey, entries []shape.Entry, suspected []shape.Problem, position int64) {
	r.Declared = slices.DeleteFunc(r.Declared, func(e shape.Entry) bool {
		return slices.ContainsFunc(s.Compare(e), func(p shape.Problem) bool { return slices.ContainsFunc(suspected, p.Same) })
	})
	r.Declared = union(r.Declared, entries...)
	r.Personal = s.withPersonal(r.Personal)
	if s.Kind != shape.Event { // state and commands do not stay in the store
		return
	}
	r.Stored, r.Position = union(r.Stored, survey.Entries()...), max(r.Position, position)
	for _, e := range r.Declared {
		if _, opaque := survey.Saw(e); opaque {
			r.Stored = union(r.Stored, e)
		}
	}
}

func union(entries []shape.Entry, more ...shape.Entry) []shape.Entry {
	for _, e := range more {
		if !slices.ContainsFunc(entries, func(other shape.Entry) bool { return other.Name == e.Name && encode(other) == encode(e) }) {
			entries = append(entries, e)
		}
	}
	return entries
}

func hasName(entries []shape.Entry, name string) bool {
	return slices.ContainsFunc(entries, func(e shape.Entry) bool { return e.Name == name })
}

func encode[T shape.Entry | []shape.Entry](v T) string {
	data, _ := json.Marshal(v) // these types always encode
	return string(data)
}

func (c Checker) load(ctx context.Context, s Scope) (r *record, err error) {
	r = new(record)
	r.row, err = c.Load(ctx, s.Name, r)
	return r, err
}

// Row is a row of the table shapes, as it was loaded.
type Row struct {
	// Optional is set if the changes may be dropped when another process has saved the row first.
	Optional bool

	scope    string
	revision int64
	value    any
}

// Load decodes the row of a scope into value, which stays unchanged if there is none.
func (c Checker) Load(ctx context.Context, scope string, value any) (*Row, error) {
	row := &Row{scope: scope, value: value}
	err := c.DB.QueryRow(ctx, pgsql.Expand(`SELECT record, revision FROM {schema}.shapes WHERE scope = $1`, c.Schema), scope).Scan(value, &row.revision)
	if errors.Is(err, pgx.ErrNoRows) {
		return row, nil
	}
	if pgsql.IsMissing(err) {
		return nil, fmt.Errorf("%w: migrate the store first", err)
	}
	return row, err
}

// Save stores the value that was passed to Load. It reports false if another process has changed the row since, unless
// the row is Optional.
func (c Checker) Save(ctx context.Context, row *Row) (bool, error) {
	data, err := json.Marshal(row.value)
	if err != nil {
		return false, err
	}
	tag, err := c.DB.Exec(ctx, pgsql.Expand(`
INSERT INTO {schema}.shapes AS s (scope, revision, record) VALUES ($1, $2::bigint + 1, $3::text::jsonb)
    ON CONFLICT (scope) DO UPDATE SET revision = excluded.revision, record = excluded.record WHERE s.revision = $2`, c.Schema),
		row.scope, row.revision, string(data))
	switch {
	case pgsql.IsContention(err):
		return row.Optional, nil
	case pgsql.Is(err, pgsql.InsufficientPrivilege, pgsql.ReadOnlyTransaction):
		if !row.Optional {
			c.Logger.Warn("daybook: this role cannot record shapes, so every start repeats the check: run it once with a role that can", "scope", row.scope)
		}
		return true, nil
	}
	row.revision += tag.RowsAffected()
	return row.Optional || tag.RowsAffected() == 1, err
}

// Declared returns the shapes that accepted code has declared: for the events of each category, and for commands.
func (c Checker) Declared(ctx context.Context) (events map[string][]shape.Entry, commands []shape.Entry, err error) {
	events = map[string][]shape.Entry{}
	rows, _ := c.DB.Query(ctx, pgsql.Expand(`
SELECT CASE scope WHEN $1 THEN '' ELSE substr(scope, length($2::text) + 1) END, coalesce(record->'declared', 'null')
  FROM {schema}.shapes WHERE scope = $1 OR starts_with(scope, $2::text)`, c.Schema), commandScope, aggregateScope)
	var category string
	var data []byte
	_, err = pgx.ForEachRow(rows, []any{&category, &data}, func() error {
		var declared []shape.Entry
		err := json.Unmarshal(data, &declared)
		if category == "" {
			commands = declared
		} else {
			events[category] = declared
		}
		return err
	})
	return events, commands, err
}

// MarkImported makes the next check read events in full, because no checked code wrote them. Call it in the transaction
// that stores them, with at least one event, in log order.
//
// The row "import <category>" holds the end of the category's latest import. It is separate from the records, so an import
// does not conflict with a check that runs meanwhile.
func MarkImported(ctx context.Context, tx pgsql.DB, schema string, events []eventstore.RecordedEvent) error {
	categories := map[string]bool{}
	for i := range events {
		categories[events[i].Stream.Category] = true
	}
	_, err := tx.Exec(ctx, pgsql.Expand(`
INSERT INTO {schema}.shapes AS s (scope, revision, record)
SELECT 'import ' || c, 1, jsonb_build_object('position', $2::bigint) FROM unnest($1::text[]) AS c
    ON CONFLICT (scope) DO UPDATE SET record = excluded.record WHERE (s.record->>'position')::bigint < $2`, schema),
		slices.Sorted(maps.Keys(categories)), events[len(events)-1].Position.Ordinal())
	return err
}

// HasImports reports whether any event was imported.
func HasImports(ctx context.Context, db pgsql.DB, schema string) (imported bool, err error) {
	err = db.QueryRow(ctx, pgsql.Expand(`SELECT EXISTS (SELECT FROM {schema}.shapes WHERE scope LIKE 'import %')`, schema)).Scan(&imported)
	return imported, err
}

// importedAfter reports whether an import may have added events to the scope after position.
func (c Checker) importedAfter(ctx context.Context, s Scope, position int64) (imported bool, err error) {
	if s.Kind != shape.Event {
		return false, nil
	}
	err = c.DB.QueryRow(ctx, pgsql.Expand(`
SELECT EXISTS (SELECT FROM {schema}.shapes
                WHERE scope LIKE 'import %' AND ($1::text = '' OR scope = 'import ' || $1) AND (record->>'position')::bigint > $2)`, c.Schema),
		s.category, position).Scan(&imported)
	return imported, err
}
