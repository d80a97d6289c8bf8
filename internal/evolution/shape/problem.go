package shape

import (
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
)

// ErrIncompatible matches every [Problem].
var ErrIncompatible = errors.New("daybook: the code cannot read stored data")

// Change classifies a [Problem].
type Change int

// The changes that lose stored data.
const (
	Dropped    Change = iota + 1 // the Go type has no field for a stored field
	Retyped                      // a field cannot hold its stored values
	Removed                      // no registered type has the stored type name
	Newer                        // the stored schema version is newer than the code
	NoCodec                      // no codec reads the stored content type
	Renumbered                   // a field's number has changed, or was reused for another field
	Zeroed                       // an unmarshal method decodes a stored value to zero, which may be intended
)

const (
	// maxProblems is the most problems that are reported for one type. Payloads can have any number of unknown fields.
	maxProblems = 50
	// hiddenName is shown in place of a stored field name that may really be a map key, and thus user data.
	hiddenName = "<stored name>"
)

// Problem is a difference between stored data and the code. Its error text says which declaration, such as a
// RenameField, would resolve it.
type Problem struct {
	Name       string // the stored name of the type
	Change     Change
	Candidates []string // fields or types that may have replaced the stored one
	Renamed    bool     // one of Candidates is very likely the replacement
	Unsure     bool     // the new type can read some values of the old type, but not all
	Unstored   bool     // no payload has the field yet, but a running process can write or read it
	Position   int64    // the position of an event that has the problem, or 0
	OwnDecoder bool     // an unmarshal method of the application rejects a stored value

	kind, contentType string
	version           int
	from              int  // the version that the suggested upcaster would read
	upcast            bool // goType is the input of an Upcast
	goType            reflect.Type
	path              []string
	stored, current   string // the stored and the current kind, if Change is Retyped
}

// Same reports whether p and other describe one change, possibly in different versions.
func (p Problem) Same(other Problem) bool {
	if p.Name != other.Name || p.Change != other.Change || p.from != other.from || len(p.path) != len(other.path) {
		return false
	}
	return slices.EqualFunc(p.path, other.path, func(a, b string) bool { return a == b || a == hiddenName || b == hiddenName })
}

// Field returns the last name in the path of the affected field, or "".
func (p Problem) Field() string {
	if len(p.path) == 0 {
		return ""
	}
	return p.path[len(p.path)-1]
}

// Merge adds more to problems and returns the result. If two problems describe the same change, it keeps the one with
// more detail.
func Merge(problems []Problem, more ...Problem) []Problem {
	for _, p := range more {
		i := slices.IndexFunc(problems, p.Same)
		if i < 0 {
			if len(problems) < maxProblems || problems[len(problems)-maxProblems].Name != p.Name {
				problems = append(problems, p)
			}
			continue
		}
		old := problems[i]
		if p.Field() != hiddenName && (old.Field() == hiddenName || len(p.Candidates) < len(old.Candidates) || old.stored == "" && p.stored != "") {
			problems[i] = p
		}
		problems[i].Unsure = p.Unsure && old.Unsure
	}
	return problems
}

// Is matches [ErrIncompatible].
func (Problem) Is(target error) bool { return target == ErrIncompatible }

func (p Problem) Error() string {
	cause, remedy := p.Explain()
	return cause + ": " + remedy
}

// Explain returns the two parts of the error text: the cause and the remedy.
func (p Problem) Explain() (cause, remedy string) {
	subject := fmt.Sprintf("%s %q", p.kind, p.Name)
	switch p.Change {
	case Dropped:
		if p.Unstored {
			return fmt.Sprintf("%s: a running process may use field %q, which %s does not have", subject, joinPath(p.path...), p.goType),
				p.remedyForDropped() + "; or stop all processes first, since no event has it yet"
		}
		return fmt.Sprintf("%s: stored field %q would be lost, because %s does not read it", subject, joinPath(p.path...), p.goType), p.remedyForDropped()
	case Retyped:
		if len(p.path) > 0 {
			subject += fmt.Sprintf(": field %q", joinPath(p.path...))
		}
		if p.stored == "" {
			cause, remedy = fmt.Sprintf("%s has stored values that do not fit %s", subject, p.current), p.remedyForRetyped()
			if p.Position > 0 {
				cause += fmt.Sprintf(", as at position %d", p.Position)
			}
			if p.OwnDecoder {
				remedy = "let its unmarshal method accept every value that was ever stored, or " + remedy
			}
			return cause, remedy
		}
		return fmt.Sprintf("%s changed from %s to %s", subject, p.stored, p.current), p.remedyForRetyped()
	case Zeroed:
		return fmt.Sprintf("%s: field %q has stored values that %s reads as its zero value, as at position %d", subject, joinPath(p.path...), p.current, p.Position),
			"let its unmarshal method keep every value that was ever stored"
	case Renumbered:
		return fmt.Sprintf("%s: the number of field %q was changed or reused", subject, joinPath(p.path...)), "restore it, or " + p.remedyForRetyped()
	case Removed:
		return subject + " is stored, but no longer registered", p.remedyForRemoved()
	case Newer:
		return fmt.Sprintf("%s is stored in version %d, but the code ends at version %d", subject, p.version, p.from),
			fmt.Sprintf("restore its RenameField, DropField or Upcast from version %d", p.from)
	}
	return fmt.Sprintf("%s is stored as %q, which no codec reads", subject, p.contentType), "restore its EncodedAs option"
}

// adviseStep returns advice to add the upcaster that format and args describe. The place to add it differs between
// events, saga state and commands.
func (p Problem) adviseStep(format string, args ...any) string {
	step := "eventstore." + fmt.Sprintf(format, args...)
	switch p.kind {
	case State:
		return "add " + step + " to its StateUpcasters"
	case Command:
		return "pass bus.Upcasters(" + step + ") to its daybook.CommandWith, daybook.Handle or bus.TypeOf"
	}
	return "add " + step + " to its TypeOf"
}

// remedyForResult names no upcaster, because the result of a call has none.
const remedyForResult = "restore the stored name and type of the field, or make the change in a new Version of the saga"

func (p Problem) remedyForDropped() string {
	if p.kind == Result {
		return remedyForResult
	}
	if strings.HasPrefix(p.Field(), "#") { // a field that is stored by number can be renamed without an upcaster
		p.Candidates = nil
	}
	tag, path := "msgpack", joinPath(p.path...)
	if strings.Contains(p.contentType, "json") {
		tag = "json"
	}
	var fixes []string
	for _, name := range p.Candidates {
		fixes = append(fixes, fmt.Sprintf("if it is now %s, %s or tag the field `%s:%q`",
			name, p.adviseStep("RenameField(%d, %q, %q)", p.from, path, name), tag, p.Field()))
	}
	if len(fixes) == 0 {
		fixes = append(fixes, "to keep it, restore the field")
	}
	fixes = append(fixes, "to discard it, "+p.adviseStep("DropField(%d, %q)", p.from, path))
	if len(p.Candidates) == 0 {
		fixes = append(fixes, "to convert or move it, use eventstore.Upcast")
	}
	return strings.Join(fixes, "; ")
}

func (p Problem) remedyForRetyped() string {
	if p.kind == Result {
		return remedyForResult
	}
	if p.upcast {
		return fmt.Sprintf("restore it in %s, which an Upcast reads version %d into", p.goType, p.version)
	}
	name := p.goType.Name()
	if p.goType.Kind() == reflect.Pointer {
		name = "*" + p.goType.Elem().Name()
	}
	return fmt.Sprintf("keep the old type as %sV%d and %s", name, p.from, p.adviseStep("Upcast(%d, func(old %sV%[1]d) (%[2]s, error) { ... })", p.from, name))
}

func (p Problem) remedyForRemoved() string {
	if p.kind == Command && strings.HasPrefix(p.Name, "saga.") {
		return "keep the definition that has it, such as a saga's step or CallOn, until its stored work has finished"
	}
	if p.kind != Event {
		return "register it under this name until its stored work has finished"
	}
	successor := "its successor"
	if len(p.Candidates) == 1 {
		successor = fmt.Sprintf("%q", p.Candidates[0])
	}
	return fmt.Sprintf("if it was renamed, add eventstore.RenamedFrom(%q) to the TypeOf of %s; to skip its events, add eventstore.Retired(%[1]q) to the catalog; "+
		"otherwise restore its TypeOf", p.Name, successor)
}
