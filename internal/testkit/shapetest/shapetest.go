// Package shapetest compares the shapes of stored types with a golden file. It is tested through the CheckShapes
// functions that call it.
package shapetest

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/internal/base/input"
	"github.com/daybook-go/daybook/internal/evolution/shape"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
)

const (
	updateVariable = "DAYBOOK_UPDATE_SHAPES"
	howToUpdate    = "run this test with " + updateVariable + "=1 and commit the file"
)

// Check fails the test unless the file at path is up to date and scopes can read every shape in it.
func Check(t testing.TB, path string, scopes ...shape.Scope) {
	t.Helper()
	update, _ := strconv.ParseBool(os.Getenv(updateVariable)) // an invalid value means false
	if err := check(path, update, scopes); err != nil {
		t.Fatalf("%s: %v", path, err)
	}
}

func check(path string, update bool, scopes []shape.Scope) error {
	recorded, err := read(path)
	switch missing := errors.Is(err, fs.ErrNotExist); {
	case missing && !update:
		return errors.New("the file does not exist: restore it, or " + howToUpdate)
	case !missing && err != nil:
		return fmt.Errorf("%w: correct the file, or restore it from version control", err)
	}
	next, problems := compare(recorded, scopes)
	if len(problems) > 0 {
		return fmt.Errorf("the code would lose stored data:\n  - %s\n"+
			"Updating the file does not accept these changes. If no database holds such data, delete the type's entries from the file",
			strings.Join(problems, "\n  - "))
	}
	for _, s := range scopes {
		for _, e := range s.Entries() {
			current := record{s.Name, s.Partial, e}
			next = append(slices.DeleteFunc(next, current.replaces), current)
		}
	}
	if len(next) == 0 {
		return errors.New("there is nothing to check: register an aggregate, a saga or a command")
	}
	if update {
		return write(path, next)
	}
	if changes := diff(recorded, next); changes != "" {
		return fmt.Errorf("these changes are compatible, but not recorded: %s\n%s", howToUpdate, changes)
	}
	return nil
}

// compare returns the records that must stay readable, and the problems that scopes have with them.
func compare(recorded []record, scopes []shape.Scope) (retained []record, problems []string) {
	entries := map[string][]shape.Entry{}
	for _, r := range recorded {
		i := slices.IndexFunc(scopes, func(s shape.Scope) bool { return s.Name == r.Scope })
		switch {
		case r.Consumer && (i < 0 || readsLess(scopes[i].Compare(r.Entry))): // a consumer no longer needs this record, so drop it
		case i < 0:
			problems = append(problems, strconv.Quote(r.Scope)+" is no longer registered: register it under this name while it has stored data")
		default:
			retained, entries[r.Scope] = append(retained, r), append(entries[r.Scope], r.Entry)
		}
	}
	for _, s := range scopes {
		found := s.Compare(entries[s.Name]...)
		if len(found) == 0 { // otherwise the new field may be a renamed one
			found = s.Undeclared(entries[s.Name]...)
		}
		for _, p := range found {
			switch {
			case !s.Partial:
				problems = append(problems, p.Error())
			case !stoppedReading(p):
				problems = append(problems, s.Name+": "+p.Error())
			}
		}
	}
	return retained, slices.Compact(problems)
}

// stoppedReading reports whether p is the removal of a type or field, which only a consumer may make.
func stoppedReading(p shape.Problem) bool {
	return p.Change == shape.Removed && !p.Renamed || p.Change == shape.Dropped && len(p.Candidates) == 0
}

// readsLess reports whether there are problems, and all of them only mean that a consumer reads less than before.
func readsLess(problems []shape.Problem) bool {
	return len(problems) > 0 && !slices.ContainsFunc(problems, func(p shape.Problem) bool { return !stoppedReading(p) })
}

// record is one element of the golden file, which is a JSON array.
type record struct {
	Scope    string `json:"scope"`
	Consumer bool   `json:"consumer,omitempty"`
	shape.Entry
}

func read(path string) (records []record, err error) {
	data, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	data, err = input.Decode(data)
	if err != nil {
		return nil, err
	}
	if err := json.Unmarshal(data, &records); err != nil {
		if syntax, ok := errors.AsType[*json.SyntaxError](err); ok {
			err = fmt.Errorf("line %d: %w", 1+bytes.Count(data[:syntax.Offset], []byte("\n")), err)
		}
		return nil, err
	}
	for i, r := range records {
		if r.Scope == "" || r.Name == "" || r.Version < 1 || r.ContentType == "" || r.Shape == nil {
			return nil, fmt.Errorf("entry %d (%q) needs a scope, name, version, content_type and shape", i+1, r.Name)
		}
	}
	return records, nil
}

// write replaces the file atomically, because the shapes of earlier versions cannot be generated again.
func write(path string, records []record) error {
	slices.SortStableFunc(records, func(a, b record) int {
		return cmp.Or(cmp.Compare(a.Scope, b.Scope), cmp.Compare(a.Name, b.Name), cmp.Compare(a.Version, b.Version))
	})
	data, err := json.MarshalIndent(records, "", "  ")
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	if err := os.WriteFile(path+".tmp", append(data, '\n'), 0o644); err != nil {
		return err
	}
	return os.Rename(path+".tmp", path)
}

// replaces reports whether r contains every field of old. A field that is read through an alias leaves the old record
// in the file, so that removing the alias is caught.
func (r record) replaces(old record) bool {
	return r.Scope == old.Scope && r.Name == old.Name && len(missing(lines(old), lines(r))) == 0
}

// diff lists the fields that differ, one per line. It ignores layout, order and Go type names.
func diff(before, after []record) string {
	var text strings.Builder
	old, current := lines(before...), lines(after...)
	for _, line := range missing(old, current) {
		text.WriteString("  - " + line + "\n")
	}
	for _, line := range missing(current, old) {
		text.WriteString("  + " + line + "\n")
	}
	return text.String()
}

// missing returns the sorted keys of these that are not in from.
func missing(these, from map[string]bool) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(these)), func(line string) bool { return from[line] })
}

// lines describes each value in records by its path and kind.
func lines(records ...record) map[string]bool {
	all := map[string]bool{}
	for _, r := range records {
		firstPath := map[*shape.Node]string{}
		var visit func(n *shape.Node, path string)
		visit = func(n *shape.Node, path string) {
			kind := n.Kind
			if first, seen := firstPath[n]; seen {
				kind = "like " + first
			} else if n.Elem != nil {
				firstPath[n] = path
				visit(n.Elem, path+"[]")
				delete(firstPath, n) // the file spells out a list each time, but refers back to a struct
			} else if n.Kind == shape.Struct {
				firstPath[n] = path
				for _, name := range slices.Sorted(maps.Keys(n.Fields)) {
					visit(n.Fields[name].Node, path+"."+name)
					if n.Fields[name].OldCode == upcast.Wait {
						all[fmt.Sprintf("%s: old code waits for %s.%s (version %d, %s)", r.Scope, path, name, r.Version, r.ContentType)] = true
					}
				}
			}
			if n.Key != nil {
				kind += " by " + n.Key.Kind
			}
			all[fmt.Sprintf("%s: %s %s (version %d, %s)", r.Scope, path, kind, r.Version, r.ContentType)] = true
		}
		visit(r.Shape, fmt.Sprintf("%q", r.Name))
	}
	return all
}
