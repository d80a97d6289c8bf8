package admission

import (
	"slices"
	"strconv"

	"github.com/daybook-go/daybook/eventstore"
)

// Class is the priority of a request under overload. The zero value is [Normal].
//
// Priority is strict: enough critical requests starve all others. Let only trusted code choose the class.
type Class int

// The priority classes. A gate admits a higher class first, and rejects a lower class first when its queue is full.
const (
	// Normal is the class of most requests.
	Normal Class = iota
	// Critical requests are admitted first and rejected last.
	Critical
	// Bulk requests are admitted last and rejected first. Use it for imports, reports and other background work.
	Bulk
	// Operator requests are admitted immediately, unless their context has already ended. Use it for health checks and
	// repairs. They do not count against the limit and their latency is not measured, so they must be rare and
	// unavailable to untrusted callers.
	Operator
)

// numQueues is the number of classes that can wait: all except Operator.
const numQueues = 3

var classNames = [...]string{Normal: "normal", Critical: "critical", Bulk: "bulk", Operator: "operator"}

// String returns "critical", "normal", "bulk" or "operator".
func (c Class) String() string {
	if c.valid() {
		return classNames[c]
	}
	return "Class(" + strconv.Itoa(int(c)) + ")"
}

// ParseClass parses a name returned by [Class.String]. The empty string means [Normal]. For an unknown name it returns
// an [*eventstore.InvalidError].
func ParseClass(text string) (Class, error) {
	if text == "" {
		return Normal, nil
	}
	if c := slices.Index(classNames[:], text); c >= 0 {
		return Class(c), nil
	}
	return 0, &eventstore.InvalidError{
		Field: "admission class", Value: text, Reason: "is not known", Remedy: "use critical, normal, bulk or operator",
	}
}

func (c Class) valid() bool { return c >= Normal && c <= Operator }

// rank returns the index of the class's queue. Rank 0 is served first.
func (c Class) rank() int {
	switch c {
	case Critical:
		return 0
	case Bulk:
		return 2
	}
	return 1
}
