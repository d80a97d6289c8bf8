package deadletter

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/store/bulk"
)

// Filter selects dead letters. The zero value selects all open ones. An invalid field causes an error that matches
// eventstore.ErrInvalid.
type Filter struct {
	Consumer string
	// Version is the consumer's version, or 0 for all versions. The rebuild of version N of a projection has version
	// -N.
	Version int
	Topic   string
	// Tenant selects the messages of one tenant.
	Tenant string
	// Sequence is the partition key. It requires Consumer, and for a relay also Topic.
	Sequence string
	// Fingerprint selects a group; see [Letters.Groups].
	Fingerprint string
	// Type is the stored name of the message type.
	Type string
	// State is a single state, [Open] or [Closed]. The default is Open.
	State State
	// Kind is the kind of the last failure: "transient" or "permanent".
	Kind string
	// Since and Until limit the time of the last failure. Since is inclusive and Until is exclusive.
	Since, Until time.Time
	// After is Page.Next of the previous page, or empty for the first page. Only [Letters.List] uses it.
	After string
	// Limit is the maximum number of dead letters in a page, or of groups. The default is 100 and the maximum is 1,000.
	Limit int
}

func (f Filter) validate() error {
	states := []State{"", Open, Closed, Retrying, Parked, Behind, Applied, Discarded, TakenOver}
	text := func(field, value string) error {
		return check.Text("Filter."+field, value, 0, "use a value as List returns it")
	}
	return cmp.Or(
		check.That(f.Version >= math.MinInt32 && f.Version <= math.MaxInt32, "Filter.Version", f.Version, "is out of range", "use a version, or 0 for all"),
		check.That(f.Version == 0 || f.Consumer != "", "Filter.Version", f.Version, "requires a consumer", "set Filter.Consumer"),
		check.That(f.Sequence == "" || f.Consumer != "", "Filter.Sequence", f.Sequence, "requires a consumer", "set Filter.Consumer"),
		check.Limit(f.Limit),
		check.That(f.Kind == "" || f.Kind == "transient" || f.Kind == "permanent", "Filter.Kind", f.Kind, "is unknown", `use "transient" or "permanent"`),
		check.That(f.Until.IsZero() || f.Since.Before(f.Until), "Filter.Until", f.Until.Format(time.RFC3339), "is not after Since", "swap Since and Until"),
		check.That(slices.Contains(states, f.State), "Filter.State", f.State, "is unknown", `use "open", "closed" or a value of Letter.State`),
		text("Consumer", f.Consumer), text("Topic", f.Topic), text("Tenant", f.Tenant),
		text("Sequence", f.Sequence), text("Fingerprint", f.Fingerprint), text("Type", f.Type))
}

// onlyOpen reports whether f selects only open dead letters, which have more specific indexes.
func (f Filter) onlyOpen() bool { return f.State == "" || f.State == Open || f.State.Open() }

// String describes the filter for display.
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
	add("tenant", f.Tenant)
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
	return cmp.Or(strings.Join(parts, ", "), "all")
}

// isOpen is the predicate of the partial indexes on open dead letters.
const isOpen = `l.state IN ('retrying', 'parked')`

// query translates the filter into conditions on the table letters, named l.
func (f Filter) query() *bulk.Query {
	q := &bulk.Query{}
	q.Seek(f.Consumer != "", "l.consumer = %s", f.Consumer)
	q.Seek(f.Version != 0, "l.version = %s::int", f.Version)
	q.Seek(f.onlyOpen(), isOpen)
	q.Seek(!f.onlyOpen(), "l.closed_at IS NOT NULL")
	q.Seek(f.Sequence != "", "l.topic = %s AND l.sequence = %s", f.Topic, f.Sequence)
	q.Seek(f.usesGroupIndex(), "l.fingerprint = %s", f.Fingerprint)
	q.Filter(f.Topic != "" && f.Sequence == "", "l.topic = %s", f.Topic)
	q.Filter(f.Fingerprint != "" && !f.usesGroupIndex(), "l.fingerprint = %s", f.Fingerprint)
	q.Filter(f.Tenant != "", "l.tenant = %s", f.Tenant)
	q.Filter(f.Type != "", "l.type = %s", f.Type)
	q.Filter(f.Kind != "", "l.kind = %s", f.Kind)
	q.Filter(f.State != "" && f.State != Open && f.State != Closed, "l.state = %s", string(f.State))
	q.Filter(!f.Since.IsZero(), "l.last_failed_at >= %s::timestamptz", f.Since)
	q.Filter(!f.Until.IsZero(), "l.last_failed_at < %s::timestamptz", f.Until)
	return q
}

// usesGroupIndex reports whether the group index serves f. That index is ordered by the time of the last failure.
func (f Filter) usesGroupIndex() bool {
	return f.onlyOpen() && f.Fingerprint != "" && f.Consumer != "" && f.Version != 0 && f.Sequence == ""
}

// cursor is the end of a page. Order determines which of the other fields are set.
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
	byKey     = "sequence" // open dead letters, by consumer, version, topic, partition key and position
	byFailure = "failure"  // the dead letters of one group, by the time of the last failure
	byClosing = "closing"  // closed dead letters, by closing time
)

func (f Filter) order() string {
	switch {
	case f.usesGroupIndex():
		return byFailure
	case f.onlyOpen():
		return byKey
	}
	return byClosing
}

// decodeCursor decodes f.After. If the previous page resolved a group's consumer and version, it copies them into f.
func (f *Filter) decodeCursor() (*cursor, error) {
	return bulk.DecodeCursor(check, f.After, func(c cursor) bool {
		if c.Order == byFailure && f.Fingerprint != "" && (f.Consumer == "" || f.Consumer == c.Consumer) {
			f.Consumer, f.Version = c.Consumer, c.Version
		}
		return c.Order == f.order() && safetext.Valid(c.Consumer+c.Topic+c.Sequence)
	})
}
