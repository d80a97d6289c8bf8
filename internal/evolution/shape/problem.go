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
	Dropped    Change = iota + 1 // no field reads a stored one
	Retyped                      // a field cannot hold its stored values
	Removed                      // no type has the stored name
	Newer                        // the stored version is beyond the last upcaster
	NoCodec                      // no codec reads the stored content type
	Renumbered                   // a numbered field has another number, or its number another meaning
	Zeroed                       // the application's decoder reads a stored value as zero, which may be intended
)

const (
	// maxProblems bounds the list for one type, because payloads can have any number of unknown fields.
	maxProblems = 50
	// withheld replaces a stored name that may be a map key.
	withheld = "<stored name>"
)

// Problem is a difference between stored data and the code. Its text includes the declaration that resolves it.
type Problem struct {
	Name       string // of the type, as stored
	Change     Change
	Candidates []string // fields or types that may have replaced the stored one
	Renamed    bool     // a candidate is very likely the replacement
	Unsure     bool     // whether the new type reads the data depends on the stored values
	Unstored   bool     // no payload has the field yet, but a running process can write or read it
	Position   int64    // of an event that has the problem, or 0
	OwnDecoder bool     // the application's decoder rejects a value

	kind, contentType string
	version           int
	from              int  // the version that a new step starts from
	upcast            bool // goType is the input of an Upcast
	goType            reflect.Type
	path              []string
	stored, now       string // kinds, if Retyped
}

// Same reports whether p and other describe one change, possibly in different versions.
func (p Problem) Same(other Problem) bool {
	if p.Name != other.Name || p.Change != other.Change || p.from != other.from || len(p.path) != len(other.path) {
		return false
	}
	return slices.EqualFunc(p.path, other.path, func(a, b string) bool { return a == b || a == withheld || b == withheld })
}

// Field returns the last name in the path of the affected field, or "".
func (p Problem) Field() string {
	if len(p.path) == 0 {
		return ""
	}
	return p.path[len(p.path)-1]
}

// Merge adds more to problems. Of two reports of one change, it retains the more precise.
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
		if p.Field() != withheld && (old.Field() == withheld || len(p.Candidates) < len(old.Candidates) || old.stored == "" && p.stored != "") {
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

// Explain returns the two parts of the error's text.
func (p Problem) Explain() (cause, remedy string) {
	subject := fmt.Sprintf("%s %q", p.kind, p.Name)
	switch p.Change {
	case Dropped:
		if p.Unstored {
			return fmt.Sprintf("%s: a running process may use field %q, which %s does not have", subject, joinPath(p.path...), p.goType),
				p.fixDropped() + "; or stop all processes first, since no event has it yet"
		}
		return fmt.Sprintf("%s: stored field %q would be lost, because %s does not read it", subject, joinPath(p.path...), p.goType), p.fixDropped()
	case Retyped:
		if len(p.path) > 0 {
			subject += fmt.Sprintf(": field %q", joinPath(p.path...))
		}
		if p.stored == "" {
			cause, remedy = fmt.Sprintf("%s has stored values that do not fit %s", subject, p.now), p.fixRetyped()
			if p.Position > 0 {
				cause += fmt.Sprintf(", as at position %d", p.Position)
			}
			if p.OwnDecoder {
				remedy = "let its unmarshal method accept every value that was ever stored, or " + remedy
			}
			return cause, remedy
		}
		return fmt.Sprintf("%s changed from %s to %s", subject, p.stored, p.now), p.fixRetyped()
	case Zeroed:
		return fmt.Sprintf("%s: field %q has stored values that %s reads as its zero value, as at position %d", subject, joinPath(p.path...), p.now, p.Position),
			"let its unmarshal method keep every value that was ever stored"
	case Renumbered:
		return fmt.Sprintf("%s: the number of field %q was changed or reused", subject, joinPath(p.path...)), "restore it, or " + p.fixRetyped()
	case Removed:
		return subject + " is stored, but no longer registered", p.fixRemoved()
	case Newer:
		return fmt.Sprintf("%s is stored in version %d, but the code ends at version %d", subject, p.version, p.from),
			fmt.Sprintf("restore its RenameField, DropField or Upcast from version %d", p.from)
	}
	return fmt.Sprintf("%s is stored as %q, which no codec reads", subject, p.contentType), "restore its EncodedAs option"
}

// add returns the advice to declare a step, for the kind of type that has the problem.
func (p Problem) add(format string, args ...any) string {
	step := "eventstore." + fmt.Sprintf(format, args...)
	switch p.kind {
	case State:
		return "add " + step + " to its StateUpcasters"
	case Command:
		return "pass bus.Upcasters(" + step + ") to its daybook.CommandWith, daybook.Handle or bus.TypeOf"
	}
	return "add " + step + " to its TypeOf"
}

func (p Problem) fixDropped() string {
	if strings.HasPrefix(p.Field(), "#") { // a numbered field needs no step to be renamed
		p.Candidates = nil
	}
	tag, path := "msgpack", joinPath(p.path...)
	if strings.Contains(p.contentType, "json") {
		tag = "json"
	}
	var fixes []string
	for _, name := range p.Candidates {
		fixes = append(fixes, fmt.Sprintf("if it is now %s, %s or tag the field `%s:%q`",
			name, p.add("RenameField(%d, %q, %q)", p.from, path, name), tag, p.Field()))
	}
	if len(fixes) == 0 {
		fixes = append(fixes, "to keep it, restore the field")
	}
	fixes = append(fixes, "to discard it, "+p.add("DropField(%d, %q)", p.from, path))
	if len(p.Candidates) == 0 {
		fixes = append(fixes, "to convert or move it, use eventstore.Upcast")
	}
	return strings.Join(fixes, "; ")
}

func (p Problem) fixRetyped() string {
	if p.upcast {
		return fmt.Sprintf("restore it in %s, which an Upcast reads version %d into", p.goType, p.version)
	}
	name := p.goType.Name()
	if p.goType.Kind() == reflect.Pointer {
		name = "*" + p.goType.Elem().Name()
	}
	return fmt.Sprintf("keep the old type as %sV%d and %s", name, p.from, p.add("Upcast(%d, func(old %sV%[1]d) (%[2]s, error) { ... })", p.from, name))
}

func (p Problem) fixRemoved() string {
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
