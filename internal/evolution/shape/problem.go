package shape

import (
	"errors"
	"fmt"
	"reflect"
	"slices"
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
	Undeclared                   // a new field does not say what old code does without it

	// Only an exact [Survey] reports these.
	Null     // a value is null or damaged, and its Go type cannot be nil
	Lacking  // a payload lacks a field that its Go type always writes, or elements of an array
	Repeated // a payload has two values for one field
)

const (
	// maxProblems is the most problems that are reported for one type. Payloads can have any number of unknown fields.
	maxProblems = 50
	// hiddenName is shown in place of a stored field name that may really be a map key, and thus user data.
	hiddenName = "<stored name>"
)

// Problem is a difference between stored data and the code. Its error text lists the remedies. The first is safe in a
// rolling deployment, and the others state their price.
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
	waited            bool // a release has tagged the field oldcode:"wait"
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
			cause, remedy = fmt.Sprintf("%s has stored values that do not fit %s", subject, p.current), p.remedyForRetyped("restore the type that wrote them")
			if p.Position > 0 {
				cause += fmt.Sprintf(", as at position %d", p.Position)
			}
			if p.OwnDecoder {
				remedy = p.remedyForRetyped("let its unmarshal method accept every value that was ever stored")
			}
			return cause, remedy
		}
		return fmt.Sprintf("%s changed from %s to %s", subject, p.stored, p.current), p.remedyForRetyped("restore the stored type")
	case Undeclared:
		return p.explainUndeclared(subject)
	case Zeroed:
		return fmt.Sprintf("%s: field %q has stored values that %s reads as its zero value, as at position %d", subject, joinPath(p.path...), p.current, p.Position),
			"let its unmarshal method keep every value that was ever stored"
	case Renumbered:
		return fmt.Sprintf("%s: the number of field %q was changed or reused", subject, joinPath(p.path...)), p.remedyForRetyped("restore it")
	case Removed:
		return subject + " is stored, but no longer registered", p.remedyForRemoved()
	case Newer:
		return fmt.Sprintf("%s is stored in version %d, but the code ends at version %d", subject, p.version, p.from),
			fmt.Sprintf("restore its RenameField, DropField or Upcast from version %d", p.from)
	}
	return fmt.Sprintf("%s is stored as %q, which no codec reads", subject, p.contentType), "restore its EncodedAs option"
}
