package eventstore

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/internal/base/control"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
)

// maxTopic is the maximum length of a topic name in bytes. The limit comes from the brokers, not from PostgreSQL.
const maxTopic = 200

// Route selects the events to publish on a topic, and optionally transforms them.
//
// Routes are part of a store's configuration, because an append writes its events and their outbox messages in one
// transaction. A selected event is therefore published if and only if it was stored. Adding or changing a route affects
// only later appends.
//
// Where and Map must be pure, because a retried append calls them again. They must be safe for concurrent use.
type Route struct {
	// Topic is the destination. It has 1 to 200 bytes of UTF-8 without control characters. A store accepts one route
	// per topic.
	Topic string
	// Categories and Types select events by stream category and stored name. An empty list selects all events. Types
	// follows renames and splits, as in [Filter].
	Categories []string
	Types      []string
	// Patterns selects stored names as an AMQP topic exchange does. Dots separate words, "*" matches one word, and "#"
	// matches zero or more. Both "order.*.eu" and "order.#" match "order.placed.eu". Patterns follows renames and
	// splits. If Types or Patterns is set, an event must match an entry in one of them. Entries of Types are always
	// literal.
	Patterns []string
	// Where, if not nil, selects events by content. It receives the event with its final ID and metadata.
	Where func(StreamID, EventData) bool
	// Map, if not nil, returns the message to publish instead of the event. The message is stored separately and has
	// its own position. An error fails the append. See [Route.Message].
	Map func(StreamID, EventData) (EventData, error)
}

// Validate returns an [*InvalidError] if the route is invalid.
func (r Route) Validate() error {
	if err := checkTopic(r.Topic); err != nil {
		return err
	}
	for i, category := range r.Categories {
		field := "Route.Categories[" + strconv.Itoa(i) + "]"
		if category == "" || strings.Contains(category, "-") {
			return &InvalidError{Field: field, Value: category, Reason: "is empty or contains a dash", Remedy: "use the part of the stream ID before the first dash"}
		}
		if err := checkEventText(field, category, maxStreamID); err != nil {
			return err
		}
	}
	for i, name := range r.Types {
		field := "Route.Types[" + strconv.Itoa(i) + "]"
		if name == "" {
			return &InvalidError{Field: field, Reason: "is empty", Remedy: "give the stored name of the event type"}
		}
		if err := checkEventText(field, name, maxTypeName); err != nil {
			return err
		}
	}
	for i, pattern := range r.Patterns {
		if err := checkPattern("Route.Patterns["+strconv.Itoa(i)+"]", pattern); err != nil {
			return err
		}
	}
	return nil
}

// Accepts reports whether the route publishes the event. The control events of package window, which no application
// catalog decodes, are published only if Types contains "daybook.window".
func (r Route) Accepts(stream StreamID, e EventData) bool {
	if control.Is(stream.Category, e.Type) && !slices.Contains(r.Types, e.Type) {
		return false
	}
	return (len(r.Categories) == 0 || slices.Contains(r.Categories, stream.Category)) &&
		r.selectsType(e.Type, e.Metadata.Headers) &&
		(r.Where == nil || r.Where(stream, e))
}

// Message returns the message to publish for e: the result of [Route.Map], or e itself if Map is nil.
//
// A mapped message is validated and gets defaults like an appended event. Its empty metadata fields are taken from e.
// If it has no ID, it gets a version 5 UUID (RFC 9562) derived from the event's ID and the topic, so a retried append
// produces the same message. In a store with tenants, it always belongs to the tenant of e.
func (r Route) Message(stream StreamID, e EventData) (EventData, error) {
	if r.Map == nil {
		return e, nil
	}
	m, err := r.Map(stream, e)
	if err != nil {
		return EventData{}, fmt.Errorf("eventstore: route %q: map %q of stream %q: %w", r.Topic, e.Type, stream, err)
	}
	if m.ID == (uuid.UUID{}) {
		m.ID = uuid.NewSHA1(e.ID, []byte(r.Topic))
	}
	if m, err = completeEvent(m, e.Metadata); err != nil {
		return EventData{}, fmt.Errorf("%w (route %q, mapping %q of stream %q)", err, r.Topic, e.Type, stream)
	}
	if e.Flags&FlagTenant != 0 {
		m.Metadata.Tenant, m.Flags = e.Metadata.Tenant, m.Flags&^FlagMoved|FlagTenant
	}
	return m, nil
}

func checkTopic(topic string) error {
	const field = "Route.Topic"
	switch {
	case topic == "":
		return &InvalidError{Field: field, Value: "", Reason: "is empty", Remedy: "name the topic that consumers subscribe to"}
	case strings.ContainsFunc(topic, unicode.IsControl):
		return &InvalidError{Field: field, Value: topic, Reason: "contains a control character", Remedy: "remove it"}
	}
	return checkSizedText(field, topic, maxTopic, "use a shorter name")
}

// maxPattern is the length limit of an AMQP binding key, in bytes.
const maxPattern = 255

// selectsType applies Types and Patterns to an event's type and to the types that it replaces.
func (r *Route) selectsType(name string, headers map[string]string) bool {
	selects := func(name string) bool {
		return slices.Contains(r.Types, name) || slices.ContainsFunc(r.Patterns, func(p string) bool { return matchPattern(p, name) })
	}
	return len(r.Types)+len(r.Patterns) == 0 || selects(name) || upcast.FindReplaced(name, headers, selects) != ""
}

// matchPattern reports whether name matches pattern, in O(len(pattern) × len(name)) time. After a mismatch it
// backtracks only to the latest "#", which can absorb any words that an earlier one could.
func matchPattern(pattern, name string) bool {
	p, n := 0, 0            // offsets of the next word in pattern and name; greater than the length at the end
	retryP, retryN := -1, 0 // the offsets to resume from after the latest "#"
	for n <= len(name) {
		want, nextP := wordAt(pattern, p)
		got, nextN := wordAt(name, n)
		switch {
		case want == "#":
			p, retryP, retryN = nextP, nextP, n
		case p <= len(pattern) && (want == "*" || want == got):
			p, n = nextP, nextN
		case retryP >= 0:
			_, retryN = wordAt(name, retryN)
			p, n = retryP, retryN
		default:
			return false
		}
	}
	for p <= len(pattern) {
		var want string
		if want, p = wordAt(pattern, p); want != "#" {
			return false
		}
	}
	return true
}

func wordAt(text string, offset int) (word string, next int) {
	word, _, _ = strings.Cut(text[min(offset, len(text)):], ".")
	return word, offset + len(word) + 1
}

func checkPattern(field, pattern string) error {
	for word := range strings.SplitSeq(pattern, ".") {
		var reason string
		switch {
		case word == "":
			reason = "has an empty word"
		case len(word) > 1 && strings.ContainsAny(word, "*#"):
			reason = "has a wildcard that is not a whole word"
		case strings.ContainsFunc(word, unicode.IsSpace):
			reason = "contains white space"
		case word == "+" || strings.ContainsAny(word, `>?,|[]{}\^`):
			reason = "uses another pattern syntax"
		default:
			continue
		}
		return &InvalidError{
			Field: field, Value: pattern, Reason: reason,
			Remedy: `join words, * (one word) and # (any number of words) with dots, as in "order.*.eu"; put exact names in Route.Types`,
		}
	}
	return checkSizedText(field, pattern, maxPattern, "use a shorter pattern")
}
