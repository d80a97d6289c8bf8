package deadletter

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/internal/ops/bulk"
	"github.com/daybook-go/daybook/internal/safetext"
)

// Filter selects letters. The zero value selects all that are open.
type Filter struct {
	Consumer string
	// Version of the consumer; 0 for every version. The rebuild of a projection's version N has the version -N.
	Version int
	Topic   string
	// Sequence is the partition key. With it name the consumer, and of a relay the topic.
	Sequence string
	// Fingerprint is that of a group; see [Letters.Groups].
	Fingerprint string
	// Type is the wire name of the message.
	Type string
	// State is one of the states, or [Open] or [Closed]. Default Open.
	State State
	// Kind is "transient" or "permanent", of the last failure.
	Kind string
	// Since and Until bound when it failed last: not before Since, and before Until.
	Since, Until time.Time
	// After is the Next of the page before; empty for the first page. Only [Letters.List] reads it and Limit.
	After string
	// Limit is how many letters a page has at most. Default 100, at most 1,000.
	Limit int
}

func (f Filter) validate() error {
	states := []State{"", Open, Closed, Retrying, Parked, Behind, Applied, Discarded, TakenOver}
	text := func(field, value string) error { return check.Text("Filter."+field, value, 0, "name what is stored") }
	return cmp.Or(
		check.That(f.Version >= math.MinInt32 && f.Version <= math.MaxInt32, "Filter.Version", f.Version, "is no version", "name a version, or 0 for all"),
		check.That(f.Version == 0 || f.Consumer != "", "Filter.Version", f.Version, "stands alone", "name the consumer too"),
		check.That(f.Sequence == "" || f.Consumer != "", "Filter.Sequence", f.Sequence, "stands alone", "name the consumer too: each has its own sequences"),
		check.Limit(f.Limit),
		check.That(f.Kind == "" || f.Kind == "transient" || f.Kind == "permanent", "Filter.Kind", f.Kind, "is no kind", `use "transient" or "permanent"`),
		check.That(f.Until.IsZero() || f.Since.Before(f.Until), "Filter.Until", f.Until.Format(time.RFC3339), "is not after Since", "exchange them"),
		check.That(slices.Contains(states, f.State), "Filter.State", f.State, "is no state", `use "open", "closed", or a state as Letter.State has it`),
		text("Consumer", f.Consumer), text("Topic", f.Topic), text("Sequence", f.Sequence), text("Fingerprint", f.Fingerprint), text("Type", f.Type))
}

// open: only open letters are asked for. Those have the better indexes.
func (f Filter) open() bool { return f.State == "" || f.State == Open || f.State.Open() }

// String is the filter as people read it.
func (f Filter) String() string {
	var parts []string
	add := func(name, value string) {
		if value != "" {
			parts = append(parts, fmt.Sprintf("%s %q", name, value))
		}
	}
	add("consumer", f.Consumer)
	if f.Version != 0 {
		parts = append(parts, fmt.Sprintf("version %d", f.Version))
	}
	add("topic", f.Topic)
	add("sequence", f.Sequence)
	add("group", f.Fingerprint)
	add("type", f.Type)
	add("state", string(f.State))
	add("kind", f.Kind)
	if !f.Since.IsZero() {
		parts = append(parts, "since "+f.Since.UTC().Format(time.RFC3339))
	}
	if !f.Until.IsZero() {
		parts = append(parts, "until "+f.Until.UTC().Format(time.RFC3339))
	}
	if parts == nil {
		return "all"
	}
	return strings.Join(parts, ", ")
}

// isOpen is what the indexes of open letters know.
const isOpen = `l.state IN ('retrying', 'parked')`

// query translates the filter into conditions on the table letters, named l.
func (f Filter) query() *bulk.Query {
	q := &bulk.Query{}
	q.Seek(f.Consumer != "", "l.consumer = %s", f.Consumer)
	q.Seek(f.Version != 0, "l.version = %s::int", f.Version)
	q.Seek(f.open(), isOpen)
	q.Seek(!f.open(), "l.closed_at IS NOT NULL")
	q.Seek(f.Sequence != "", "l.topic = %s AND l.sequence = %s", f.Topic, f.Sequence)
	q.Seek(f.byGroup(), "l.fingerprint = %s", f.Fingerprint)
	q.Filter(f.Topic != "" && f.Sequence == "", "l.topic = %s", f.Topic)
	q.Filter(f.Fingerprint != "" && !f.byGroup(), "l.fingerprint = %s", f.Fingerprint)
	q.Filter(f.Type != "", "l.type = %s", f.Type)
	q.Filter(f.Kind != "", "l.kind = %s", f.Kind)
	q.Filter(f.State != "" && f.State != Open && f.State != Closed, "l.state = %s", string(f.State))
	q.Filter(!f.Since.IsZero(), "l.last_failed_at >= %s::timestamptz", f.Since)
	q.Filter(!f.Until.IsZero(), "l.last_failed_at < %s::timestamptz", f.Until)
	return q
}

// byGroup: the index of groups finds them, in the order of their last failure.
func (f Filter) byGroup() bool {
	return f.open() && f.Fingerprint != "" && f.Consumer != "" && f.Version != 0 && f.Sequence == ""
}

// cursor is where a page ended, in one of three orders.
type cursor struct {
	Order    string    `json:"o"`
	Consumer string    `json:"c,omitempty"`
	Version  int       `json:"v,omitempty"`
	Topic    string    `json:"t,omitempty"`
	Sequence string    `json:"s,omitempty"`
	Position int64     `json:"p,omitempty"`
	At       time.Time `json:"a,omitzero"`
	Letter   uuid.UUID `json:"l,omitzero"`
}

const (
	bySequence = "sequence" // open letters: by consumer, version, topic, sequence and position
	byFailure  = "failure"  // of one group: by the time of the last failure
	byClosing  = "closing"  // closed letters: by the time when they were closed
)

func (f Filter) order() string {
	switch {
	case f.byGroup():
		return byFailure
	case f.open():
		return bySequence
	}
	return byClosing
}

// after is the end of the page before. What that has found out of the consumer stays so.
func (f *Filter) after() (*cursor, error) {
	return bulk.DecodeCursor(check, f.After, func(c cursor) bool {
		if c.Order == byFailure && f.Fingerprint != "" && (f.Consumer == "" || f.Consumer == c.Consumer) {
			f.Consumer, f.Version = c.Consumer, c.Version
		}
		return c.Order == f.order() && safetext.Valid(c.Consumer+c.Topic+c.Sequence)
	})
}
