package registry

import (
	"maps"
	"slices"
	"strings"
)

// Kind is a value of the column consumers.kind. Code that treats several kinds alike asks a method of Kind, so that a
// new kind needs only a row in the table of kinds.
type Kind string

// The kinds of consumer.
const (
	Projection Kind = "projection"
	Inline     Kind = "inline"
	Saga       Kind = "saga" // of a saga or reactor, which has two consumers; see [SagaOf]
	Dispatcher Kind = "dispatcher"
	Relay      Kind = "relay"
	Inbox      Kind = "inbox"
)

// Input is what a kind of consumer reads.
type Input int

// The inputs of consumers.
const (
	FromSource   Input = iota // the log or one topic of the outbox, as the column consumers.source says
	FromQueue                 // the events that appends have queued for it
	FromCommands              // the outbox's topic of commands
	FromOutbox                // every topic of the outbox that needs a broker
	FromBroker                // a topic that another store publishes
)

// traits is a row of the table of kinds. A kind that only a newer release knows has the zero value.
type traits struct {
	reads        Input
	title        string
	projection   bool
	retirable    bool
	leavesCopies bool
	fenced       bool
}

var kinds = map[Kind]traits{
	Projection: {reads: FromSource, projection: true, fenced: true},
	Inline:     {reads: FromQueue, projection: true},
	Saga:       {reads: FromSource, fenced: true},
	Dispatcher: {reads: FromCommands, title: "The command dispatcher", retirable: true},
	Relay:      {reads: FromOutbox, title: "The outbox relay", retirable: true, leavesCopies: true},
	Inbox:      {reads: FromBroker, retirable: true, leavesCopies: true, fenced: true},
}

// Kinds returns the kinds that this release knows, sorted.
func Kinds() []Kind { return slices.Sorted(maps.Keys(kinds)) }

// Reads returns the input of k.
func (k Kind) Reads() Input { return kinds[k].reads }

// Title names the consumer at the start of a sentence, if a store has only one of kind k. Otherwise it is empty.
func (k Kind) Title() string { return kinds[k].title }

// HoldsLeases reports whether k has segments, which workers lease. Otherwise the appending process runs it.
func (k Kind) HoldsLeases() bool { return k.Reads() != FromQueue }

// IsForeign reports whether the positions and partition keys of k belong to another store. They cannot be compared
// with this store's log, so its lag is unknown.
func (k Kind) IsForeign() bool { return k.Reads() == FromBroker }

// IsFedByAppends reports whether k misses the events of a process that does not know of it.
func (k Kind) IsFedByAppends() bool { return k.Reads() == FromQueue || k.Reads() == FromOutbox }

// IsProjection reports whether k has rows in projection_versions, and is operated with `daybook projection`.
func (k Kind) IsProjection() bool { return kinds[k].projection }

// IsRetirable reports whether [Retire] applies to k. Projections and sagas have their own way to leave.
func (k Kind) IsRetirable() bool { return kinds[k].retirable }

// LeavesCopies reports whether k may leave copies of any event where a deletion does not reach.
func (k Kind) LeavesCopies() bool { return kinds[k].leavesCopies }

// isFenced reports whether k does its work in the transaction that moves its checkpoint.
func (k Kind) isFenced() bool { return kinds[k].fenced }

// KindSQL returns a condition that is true if column holds a kind for which is returns true.
func KindSQL(column string, is func(Kind) bool) string {
	var list []string
	for _, k := range Kinds() {
		if is(k) {
			list = append(list, "'"+string(k)+"'")
		}
	}
	return column + " IN (" + strings.Join(list, ", ") + ")"
}
