package outbox

import (
	"net/url"
	"strconv"
	"strings"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/app/instrument"
)

// encoder converts a store's outbox messages to Watermill messages. Encoding is deterministic: the same message always
// gets the same ID, headers and payload. An encoder is safe for concurrent use.
type encoder struct {
	epoch     uuid.UUID
	epochText string
	source    string
}

func newEncoder(epoch uuid.UUID, schema string) *encoder {
	text := epoch.String()
	return &encoder{epoch: epoch, epochText: text, source: escape("urn:daybook:" + text + "/" + url.PathEscape(schema))}
}

// encode returns the wire form of m, which shares its payload with m. previous is the position of m's predecessor in
// its topic and partition.
func (e *encoder) encode(m eventstore.OutboxMessage, previous eventstore.Position) *message.Message {
	h := make(message.Metadata, 20+len(m.Metadata.Headers))
	id := m.ID.String()
	set := func(name, value string) {
		if value != "" {
			h[name] = escape(value)
		}
	}
	h[HeaderKind] = string(KindMessage)
	if m.IsEvent() {
		h[HeaderKind] = string(KindEvent)
		set(HeaderSubject, m.Stream.String())
		h[HeaderStreamVersion] = strconv.FormatInt(int64(m.Version), 10)
	}
	e.setChainHeaders(h, m.Topic, m.Partition, m.Position, previous)
	h[HeaderID] = id
	h[HeaderTime] = m.RecordedAt.UTC().Format(timeLayout)
	set(HeaderType, m.Type)
	set(HeaderDataContentType, m.ContentType)
	set(HeaderPartitionKey, m.PartitionKey)
	if isPlainASCII(m.ContentType) {
		h[HeaderContentType] = m.ContentType
	}
	if m.SchemaVersion != 0 {
		h[HeaderSchemaVersion] = strconv.Itoa(m.SchemaVersion)
	}
	if m.Flags != 0 {
		h[HeaderFlags] = strconv.FormatInt(int64(m.Flags), 10)
	}
	set(HeaderTenant, m.Metadata.Tenant)
	set(HeaderCorrelationID, m.Metadata.CorrelationID)
	if correlation := m.Metadata.CorrelationID; isPlainASCII(correlation) {
		h[headerWatermillCorrelationID] = correlation
	} else {
		set(headerWatermillCorrelationID, correlation)
	}
	set(HeaderCausationID, m.Metadata.CausationID)
	set(HeaderActor, m.Metadata.Actor)
	for name, value := range m.Metadata.Headers {
		if isTraceHeader(name, value) {
			h[name] = value
		} else {
			h[HeaderPrefix+escapeName(name)] = escape(value) // an empty value is sent too
		}
	}
	if baggage := m.Metadata.Headers[instrument.HeaderBaggage]; isPlainASCII(baggage) { // a copy for W3C propagators
		h[instrument.HeaderBaggage] = baggage
	}
	msg := message.NewMessage(id, m.Data)
	msg.Metadata = h
	return msg
}

// encodeRedriven is like encode, but flags m as published out of order.
func (e *encoder) encodeRedriven(m eventstore.OutboxMessage, previous eventstore.Position) *message.Message {
	msg := e.encode(m, previous)
	msg.Metadata[HeaderRedriven] = redrivenValue
	return msg
}

// encodeSkip returns the skip marker that is published in place of m while m's partition key is blocked.
func (e *encoder) encodeSkip(m eventstore.OutboxMessage, previous eventstore.Position) *message.Message {
	return e.encodeMarker(m, previous, "skip")
}

// encodeDiscarded returns the marker which announces that the skipped message m will never be published.
func (e *encoder) encodeDiscarded(m eventstore.OutboxMessage, previous eventstore.Position) *message.Message {
	msg := e.encodeMarker(m, previous, "discarded")
	msg.Metadata[HeaderRedriven] = redrivenValue
	return msg
}

func (e *encoder) encodeMarker(m eventstore.OutboxMessage, previous eventstore.Position, label string) *message.Message {
	msg := e.encodeControl(KindSkip, skipType, m.Topic, m.Partition, m.Position, previous, label)
	msg.Metadata[HeaderPartitionKey] = escape(partitionKeyOf(m))
	return msg
}

// partitionKeyOf returns m's partition key, which for an event defaults to its stream ID.
func partitionKeyOf(m eventstore.OutboxMessage) string {
	if m.PartitionKey == "" && m.IsEvent() {
		return m.Stream.String()
	}
	return m.PartitionKey
}

// encodeHead returns a head message, which states that the topic and partition have no message in (previous, position].
func (e *encoder) encodeHead(topic string, partition int, position, previous eventstore.Position) *message.Message {
	return e.encodeControl(KindHead, headType, topic, partition, position, previous)
}

// encodeControl returns a head message or skip marker. Its ID is a hash, so it is the same when the message is sent
// again.
func (e *encoder) encodeControl(kind Kind, typ, topic string, partition int, position, previous eventstore.Position, label ...string) *message.Message {
	h := make(message.Metadata, 12)
	e.setChainHeaders(h, topic, partition, position, previous)
	name := strings.Join(append([]string{topic, h[HeaderPartition], h[HeaderPosition]}, label...), "\x00")
	h[HeaderKind], h[HeaderType] = string(kind), typ
	h[HeaderID] = uuid.NewSHA1(e.epoch, []byte(name)).String()
	msg := message.NewMessage(h[HeaderID], nil)
	msg.Metadata = h
	return msg
}

// setChainHeaders sets the headers that all kinds of messages have.
func (e *encoder) setChainHeaders(h message.Metadata, topic string, partition int, position, previous eventstore.Position) {
	h[HeaderSpecVersion] = specVersion
	h[HeaderSource] = e.source
	h[HeaderEpoch] = e.epochText
	h[HeaderTopic] = escape(topic)
	h[HeaderPartition] = strconv.Itoa(partition)
	h[HeaderPosition] = position.String()
	h[HeaderPrevious] = previous.String()
}
