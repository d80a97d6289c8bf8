package shapecheck

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/pgsql"
	"github.com/daybook-go/daybook/internal/shape"
)

// record is a row of the table shapes. It grows with the changes to the code, and not with the data.
type record struct {
	Accepted []string      `json:"accepted"` // fingerprints of the code that passed the check
	Declared []shape.Entry `json:"declared"` // shapes that this code may have written
	Stored   []shape.Entry `json:"stored"`   // shapes derived from the events up to Position
	Position int64         `json:"position"`
	Ignored  []string      `json:"ignored,omitempty"` // types that were accepted despite problems

	Personal map[string][]string `json:"personal,omitempty"` // fields that were ever tagged, by type; erasures read the names

	revision int64
	imported bool // an import has added events above Position
}

// advance records the code's entries and the survey of the events up to position. No stored data confirmed the
// suspected changes, so the declarations that they concern are obsolete.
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

func encode[T shape.Entry | []shape.Entry | *record](v T) string {
	data, _ := json.Marshal(v) // these types always encode
	return string(data)
}

func (c Checker) load(ctx context.Context, s Scope) (*record, error) {
	r := new(record)
	err := c.DB.QueryRow(ctx, pgsql.Expand(`SELECT record, revision FROM {schema}.shapes WHERE scope = $1`, c.Schema), s.Name).Scan(r, &r.revision)
	if errors.Is(err, pgx.ErrNoRows) {
		return r, nil
	}
	if pgsql.IsMissing(err) {
		return nil, fmt.Errorf("%w: migrate the store first", err)
	}
	return r, err
}

// save reports false if the row has changed since load.
func (c Checker) save(ctx context.Context, s Scope, r *record) (bool, error) {
	tag, err := c.DB.Exec(ctx, pgsql.Expand(`
INSERT INTO {schema}.shapes AS s (scope, revision, record) VALUES ($1, $2::bigint + 1, $3::text::jsonb)
    ON CONFLICT (scope) DO UPDATE SET revision = excluded.revision, record = excluded.record WHERE s.revision = $2`, c.Schema),
		s.Name, r.revision, encode(r))
	switch {
	case pgsql.IsContention(err):
		return false, nil
	case pgsql.Is(err, pgsql.InsufficientPrivilege, pgsql.ReadOnlyTransaction):
		c.Logger.Warn("daybook: this role cannot record shapes, so every start repeats the check: run it once with a role that can", "scope", s.Name)
		return true, nil
	}
	return tag.RowsAffected() == 1, err
}
