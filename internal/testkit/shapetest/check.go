// Package shapetest compares the shapes of stored types with a golden file. It is tested through the CheckShapes
// functions that call it.
package shapetest

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/internal/evolution/shape"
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
		for _, p := range s.Compare(entries[s.Name]...) {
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
