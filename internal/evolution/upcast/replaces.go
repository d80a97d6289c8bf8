package upcast

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

// ReplacesHeader marks the events of a renamed type and the parts of a split. It lets a reader that knows only the
// earlier name find them, and wait for newer code instead of skipping them.
//
// The value is "(type<earlier,earlier)". It repeats the event's type, so a copy on an event of another type has no effect.
const ReplacesHeader = "daybook-replaces"

// Replaces returns the values of [ReplacesHeader] for the current types that need one.
func (ts Types) Replaces() map[string]string {
	earlier := map[string][]string{}
	for _, stored := range slices.Sorted(maps.Keys(ts)) {
		for _, name := range ts[stored].Yields() {
			if name != stored {
				earlier[name] = append(earlier[name], stored)
			}
		}
	}
	values := map[string]string{}
	for name, list := range earlier {
		values[name] = "(" + name + "<" + strings.Join(list, ",") + ")"
	}
	return values
}

// replaced returns one of types that an event replaces, or "".
func replaced(types []string, name string, headers map[string]string) string {
	return FindReplaced(name, headers, func(earlier string) bool { return slices.Contains(types, earlier) })
}

// FindReplaced returns the first type that an event replaces and that satisfies match, or "".
func FindReplaced(name string, headers map[string]string, match func(string) bool) string {
	own, list, ok := strings.Cut(strings.Trim(headers[ReplacesHeader], "()"), "<")
	if ok && own == name {
		for earlier := range strings.SplitSeq(list, ",") {
			if match(earlier) {
				return earlier
			}
		}
	}
	return ""
}

// Selects reports whether a type filter is empty, names the event's type, or names a type that the event replaces.
func Selects(types []string, name string, headers map[string]string) bool {
	return len(types) == 0 || slices.Contains(types, name) || replaced(types, name, headers) != ""
}

// SelectsSQL is [Selects] for a row e of the events table. types is an expression of type text[].
func SelectsSQL(types string) string {
	return fmt.Sprintf(`(cardinality(%[1]s) = 0 OR e.type = ANY (%[1]s) OR %[2]s
        AND string_to_array(split_part(split_part(encode(e.headers, 'escape'), '(' || e.type || '<', 2), ')', 1), ',') && %[1]s)`,
		types, HasReplacesSQL("e.headers"))
}

// HasReplacesSQL tests a column of encoded headers for [ReplacesHeader]. Do not change it: it is the predicate of an
// optional index. It is an equality because the planner expects "> 0" to hold for a third of all rows.
func HasReplacesSQL(headers string) string {
	return fmt.Sprintf(`least(position('%s'::bytea IN %s), 1) = 1`, ReplacesHeader, headers)
}

// CheckReplaced checks an event of a type that a reader does not handle. It returns nil if the event may be skipped. If
// the event replaces one of the reader's current types, the error matches [ErrNewerVersion].
func CheckReplaced(current []string, name string, headers map[string]string) error {
	earlier := replaced(current, name, headers)
	if earlier == "" {
		return nil
	}
	return fmt.Errorf("%w: event type %q replaces %q: deploy code that declares this with RenamedFrom or Split", ErrNewerVersion, name, earlier)
}
