package shapecheck

import (
	"context"
	"encoding/json"
	"slices"

	"github.com/daybook-go/daybook/internal/evolution/shape"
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
