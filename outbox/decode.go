package outbox

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/messaging/cloudevent"
	"github.com/daybook-go/daybook/internal/privacy/personal"
)

// Received is a decoded message from a broker.
type Received struct {
	// OutboxMessage is the published event or message.
	eventstore.OutboxMessage
	// Kind distinguishes events and messages from head messages and skip markers. [Live] delivers only events and
	// messages.
	Kind Kind
	// Epoch is the epoch of the store that published the message.
	Epoch uuid.UUID
	// Previous is the position of the previous message of the same topic and partition, or zero for the first. A
	// consumer that has not seen that position has missed a message.
	Previous eventstore.Position
	// Redriven is true if the message was published late, after messages with higher positions. That happens when the
	// broker rejected it or an earlier message of its partition key.
	Redriven bool
}

// HeaderError reports a missing or invalid header in a received message. It matches [eventstore.ErrInvalid].
type HeaderError struct {
	// Message is the UUID of the message, as the broker delivered it.
	Message string
	// Header and Value are the name and value of the header as received. Error truncates Value.
	Header, Value  string
	Reason, Remedy string
}

// Error names the message, the header, its value, the reason and the remedy.
func (e *HeaderError) Error() string {
	value := e.Value
	if len(value) > 80 {
		value = value[:80] + "…"
	}
	return fmt.Sprintf("outbox: decode message %q: header %s %q %s: %s", e.Message, e.Header, value, e.Reason, e.Remedy)
}

// Is matches [eventstore.ErrInvalid].
func (e *HeaderError) Is(target error) bool { return target == eventstore.ErrInvalid }

const (
	remedyForeign  = "only messages of Daybook's relay can be read here: give other publishers a topic of their own"
	remedyModified = "do not let middleware modify headers that begin with ce_ or " + HeaderPrefix
)

// Decode parses a message that a relay published. It is meant for consumers without access to the store. Before
// trusting the result, check that its Epoch and Topic are the expected ones.
//
// The result shares its payload with msg. The error is a [*HeaderError]. Decode is safe for concurrent use.
func Decode(msg *message.Message) (Received, error) {
	d := decoder{msg: msg}
	topicHeader, contentTypeHeader := HeaderTopic, HeaderDataContentType
	if d.verbatim = msg.Metadata[headerKafkaTopic] != ""; d.verbatim {
		topicHeader, contentTypeHeader = headerKafkaTopic, HeaderContentType
	}
	if v := d.required(HeaderSpecVersion); v != cloudevent.SpecVersion {
		d.fail(HeaderSpecVersion, "is not the supported CloudEvents version "+cloudevent.SpecVersion, "upgrade this consumer to the relay's release")
	}
	r := Received{Kind: Kind(d.required(HeaderKind)), Epoch: d.uuid(HeaderEpoch)}
	r.Topic = d.required(topicHeader)
	r.Partition = int(d.number(HeaderPartition, 0, 1<<31-1))
	r.Position = eventstore.PositionAt(d.number(HeaderPosition, 1, 1<<63-1))
	r.Previous = eventstore.PositionAt(d.number(HeaderPrevious, 0, 1<<63-1))
	if d.err == nil && !r.Previous.Before(r.Position) {
		d.fail(HeaderPrevious, "is not before the position, "+r.Position.String(), remedyModified)
	}
	if value := d.msg.Metadata[HeaderRedriven]; value != "" {
		if r.Redriven = value == cloudevent.RedrivenValue; !r.Redriven || r.Kind == KindHead {
			d.fail(HeaderRedriven, "is not 1, or is set on a head message", remedyModified)
		}
	}
	e := &r.RecordedEvent
	switch r.Kind {
	case KindHead:
		return d.result(r)
	case KindSkip:
		e.PartitionKey = d.required(HeaderPartitionKey)
		return d.result(r)
	case KindEvent:
		e.Stream = d.stream(HeaderSubject)
		e.Version = eventstore.Version(d.number(HeaderStreamVersion, 1, 1<<63-1))
	case KindMessage:
	default:
		d.fail(HeaderKind, "is not known here", "upgrade this consumer to the relay's release")
	}
	e.ID = d.uuid(HeaderID)
	e.RecordedAt = d.time(HeaderTime)
	e.Type = d.required(HeaderType)
	e.ContentType = d.text(contentTypeHeader)
	e.PartitionKey = d.text(HeaderPartitionKey)
	e.SchemaVersion = int(d.optional(HeaderSchemaVersion, 1, 1<<31-1))
	e.Flags = eventstore.Flags(d.optional(HeaderFlags, -1<<31, 1<<31-1))
	e.Metadata = eventstore.Metadata{
		Tenant: d.text(HeaderTenant), CorrelationID: d.text(HeaderCorrelationID),
		CausationID: d.text(HeaderCausationID), Actor: d.text(HeaderActor), Headers: d.headers(),
	}
	e.Data = msg.Payload
	personal.Expect(e.Data)
	return d.result(r)
}

// decoder parses the headers of a message and records the first error.
type decoder struct {
	msg      *message.Message
	err      error
	verbatim bool // values are not percent-encoded; see KafkaBinding
}

func (d *decoder) result(r Received) (Received, error) {
	if d.err != nil {
		return Received{}, d.err
	}
	return r, nil
}

func (d *decoder) fail(header, reason, remedy string) {
	if d.err == nil {
		d.err = &HeaderError{Message: d.msg.UUID, Header: header, Value: d.msg.Metadata[header], Reason: reason, Remedy: remedy}
	}
}

func (d *decoder) text(header string) string {
	if d.verbatim {
		return d.validText(header, d.msg.Metadata[header])
	}
	return d.unescape(header, d.msg.Metadata[header])
}

func (d *decoder) unescape(header, value string) string {
	text, ok := cloudevent.Unescape(value)
	if !ok {
		d.fail(header, "has a percent sign without two hexadecimal digits", remedyModified)
	}
	return d.validText(header, text)
}

func (d *decoder) validText(header, text string) string {
	if !safetext.Valid(text) {
		d.fail(header, "is not UTF-8 text without zero bytes", remedyModified)
	}
	return text
}

func (d *decoder) required(header string) string {
	text := d.text(header)
	if text == "" {
		d.fail(header, "is missing", remedyForeign)
	}
	return text
}

// number parses an integer from lo to hi. It accepts only the canonical form that encode writes.
func (d *decoder) number(header string, lo, hi int64) int64 {
	value := d.msg.Metadata[header]
	if value == "" {
		d.fail(header, "is missing", remedyForeign)
		return 0
	}
	n, err := strconv.ParseInt(value, 10, 64)
	if err != nil || n < lo || n > hi || value[0] == '+' || len(value) > 1 && (value[0] == '0' || value[:2] == "-0") {
		d.fail(header, fmt.Sprintf("is not a number from %d to %d", lo, hi), remedyModified)
		return 0
	}
	return n
}

// optional is like number, but returns 0 if the header is missing.
func (d *decoder) optional(header string, lo, hi int64) int64 {
	if d.msg.Metadata[header] == "" {
		return 0
	}
	return d.number(header, lo, hi)
}

func (d *decoder) uuid(header string) uuid.UUID {
	value := d.required(header)
	id, err := uuid.Parse(value)
	if (err != nil || len(value) != len("00000000-0000-0000-0000-000000000000")) && d.err == nil {
		d.fail(header, "is not a UUID", remedyModified)
	}
	return id
}

func (d *decoder) time(header string) time.Time {
	at, err := time.Parse(time.RFC3339Nano, d.required(header))
	if err != nil {
		d.fail(header, "is not a time in RFC 3339 format", remedyModified)
	}
	return at.UTC()
}

func (d *decoder) stream(header string) eventstore.StreamID {
	s, err := eventstore.ParseStreamID(d.required(header))
	if err != nil {
		d.fail(header, "is not a stream: "+err.Error(), remedyModified)
	}
	return s
}

// headers returns the event's metadata headers, or nil if it has none.
func (d *decoder) headers() map[string]string {
	var headers map[string]string
	add := func(name, value string) {
		if headers == nil {
			headers = make(map[string]string, 4)
		}
		headers[name] = value
	}
	for header := range d.msg.Metadata {
		name, ok := strings.CutPrefix(header, HeaderPrefix)
		if !ok {
			continue
		}
		name = d.unescape(header, name)
		if _, twice := headers[name]; twice {
			d.fail(header, "is there twice, written in two ways", remedyModified)
		}
		add(name, d.text(header))
	}
	for _, name := range [...]string{eventstore.HeaderTraceparent, eventstore.HeaderTracestate} {
		if value := d.msg.Metadata[name]; cloudevent.IsTraceHeader(name, value) {
			if _, recorded := headers[name]; !recorded {
				add(name, value)
			}
		}
	}
	return headers
}
