package shapetest

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/daybook-go/daybook/internal/evolution/shape"
)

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
	if data = bytes.TrimPrefix(data, []byte("\ufeff")); !utf8.Valid(data) {
		return nil, errors.New("the text is not UTF-8")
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
