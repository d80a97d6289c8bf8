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
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// record is the content of a scope's row in the shapes table. It grows when the code changes, and not with the amount
// of data.
type record struct {
	Accepted []string      `json:"accepted"` // fingerprints of the releases that passed the check
	Declared []shape.Entry `json:"declared"` // shapes that those releases may have written
	Stored   []shape.Entry `json:"stored"`   // shapes derived from the events up to Position
	Position int64         `json:"position"`
	Ignored  []string      `json:"ignored,omitempty"` // types that were accepted despite problems
	// Unread is set if a check needed all events above Position, but a table partition was missing.
	Unread bool `json:"unread,omitempty"`

	Personal map[string][]string `json:"personal,omitempty"` // by type name, the fields that were ever tagged personal; erasures read this too
	Reading  reading             `json:"reading,omitzero"`

	row      *Row
	imported bool // an import has added events above Position, or the unread ones are back
}

// advance updates the record after a check. It adds the shapes that the code declares (entries) and the shapes that the
// survey found in the events up to position. It removes the earlier declared shapes that have one of the suspected
// problems, because the check has shown that no stored data is affected.
func (r *record) advance(s Scope, survey *shape.Survey, entries []shape.Entry, suspected []shape.Problem, position int64) {
	r.Declared = slices.DeleteFunc(r.Declared, func(e shape.Entry) bool {
		return slices.ContainsFunc(s.Compare(e), func(p shape.Problem) bool { return slices.ContainsFunc(suspected, p.Same) })
	})
	r.Declared = union(r.Declared, entries...)
	r.Personal = s.withPersonal(r.Personal)
	if s.Kind != shape.Event { // saga state and commands are temporary, so their stored shapes are not recorded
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

// Row is a loaded row of the shapes table. [Checker.Save] writes it back if no other process has changed it.
type Row struct {
	// Optional is set if the changes may be dropped when another process has saved the row first.
	Optional bool

	scope    string
	revision int64
	value    any
}

// Load decodes the row with the key scope into value. If there is no such row, value stays unchanged.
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

// Declared returns the shapes that the releases that passed the check have declared. It returns the event shapes by
// stream category, and the command shapes.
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

// MarkImported records that events were imported. The next check then reads all of them, because they were not written
// from checked Go types. Call it in the transaction that stores the events. events must be in log order, and must not
// be empty.
//
// The row "import <category>" holds the last imported position of a category. It is separate from the row that the
// check writes, so an import does not conflict with a concurrent check. Its key "unlisted" keeps the last position that
// an earlier release has written there; see eventlog.Imports.
func MarkImported(ctx context.Context, tx pgsql.DB, schema string, events []eventstore.RecordedEvent) error {
	categories := map[string]bool{}
	for i := range events {
		categories[events[i].Stream.Category] = true
	}
	_, err := tx.Exec(ctx, pgsql.Expand(`
INSERT INTO {schema}.shapes AS s (scope, revision, record)
SELECT 'import ' || c, 1, jsonb_build_object('position', $2::bigint, 'unlisted', 0) FROM unnest($1::text[]) AS c
    ON CONFLICT (scope) DO UPDATE
   SET record = excluded.record || jsonb_build_object('unlisted', coalesce(s.record->'unlisted', s.record->'position'))
 WHERE (s.record->>'position')::bigint < $2`, schema),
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
