package upcast

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

// ReplacesHeader is set on events whose type replaces an earlier type, through a rename or a split. A consumer that
// knows only the earlier type can thus recognize these events, and wait for newer code instead of skipping them.
//
// The value has the form "(NewType<OldType1,OldType2)". It includes the event's own type, so the header has no effect
// if it is copied to an event of another type.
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

// replaced returns the first of the event's earlier type names that is in types, or "". name and headers are the
// event's type and headers.
func replaced(types []string, name string, headers map[string]string) string {
	return FindReplaced(name, headers, func(earlier string) bool { return slices.Contains(types, earlier) })
}

// FindReplaced returns the first earlier type name in an event's [ReplacesHeader] that satisfies match, or "". name and
// headers are the event's type and headers.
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
func SelectsSQL(types string) string { return selectsSQL(types, types) }

// SelectsHashedSQL is [SelectsSQL] for a scan with many types. It looks each event up in a hash table, whereas a cached
// plan of SelectsSQL compares the event with every type. It cannot use an index on the type.
func SelectsHashedSQL(types string) string { return selectsSQL(types, "SELECT unnest("+types+")") }

func selectsSQL(types, candidates string) string {
	return fmt.Sprintf(`(cardinality(%[1]s) = 0 OR e.type = ANY (%[3]s) OR %[2]s
        AND string_to_array(split_part(split_part(encode(e.headers, 'escape'), '(' || e.type || '<', 2), ')', 1), ',') && %[1]s)`,
		types, HasReplacesSQL("e.headers"), candidates)
}

// HasReplacesSQL returns an SQL condition that tests a column of encoded headers for [ReplacesHeader]. Do not change
// the SQL: it must match the WHERE clause of an optional index. It uses "= 1" because the planner would estimate that
// "> 0" holds for a third of all rows.
func HasReplacesSQL(headers string) string {
	return fmt.Sprintf(`least(position('%s'::bytea IN %s), 1) = 1`, ReplacesHeader, headers)
}

// CheckReplaced checks whether a consumer may skip an event of a type that it does not handle. current lists the types
// that it does handle. If the event's type replaces one of them, CheckReplaced returns an error that matches
// [ErrNewerVersion].
func CheckReplaced(current []string, name string, headers map[string]string) error {
	earlier := replaced(current, name, headers)
	if earlier == "" {
		return nil
	}
	return fmt.Errorf("%w: event type %q replaces %q: deploy code that declares this with RenamedFrom or Split", ErrNewerVersion, name, earlier)
}
