package delivery

import (
	"net/url"
	"strconv"
	"strings"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/app/instrument"
	"github.com/daybook-go/daybook/internal/messaging/cloudevent"
	"github.com/daybook-go/daybook/outbox"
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
	return &encoder{epoch: epoch, epochText: text, source: cloudevent.Escape("urn:daybook:" + text + "/" + url.PathEscape(schema))}
}

// encode returns the wire form of m, which shares its payload with m. previous is the position of m's predecessor in
// its topic and partition.
func (e *encoder) encode(m eventstore.OutboxMessage, previous eventstore.Position) *message.Message {
	h := make(message.Metadata, 20+len(m.Metadata.Headers))
	id := m.ID.String()
	set := func(name, value string) {
		if value != "" {
			h[name] = cloudevent.Escape(value)
		}
	}
	h[outbox.HeaderKind] = string(outbox.KindMessage)
	if m.Version > 0 {
		h[outbox.HeaderKind] = string(outbox.KindEvent)
		set(outbox.HeaderSubject, m.Stream.String())
		h[outbox.HeaderStreamVersion] = strconv.FormatInt(int64(m.Version), 10)
	}
	e.setChainHeaders(h, m.Topic, m.Partition, m.Position, previous)
	h[outbox.HeaderID] = id
	h[outbox.HeaderTime] = m.RecordedAt.UTC().Format(cloudevent.TimeLayout)
	set(outbox.HeaderType, m.Type)
	set(outbox.HeaderDataContentType, m.ContentType)
	set(outbox.HeaderPartitionKey, m.PartitionKey)
	if cloudevent.IsPlainASCII(m.ContentType) {
		h[outbox.HeaderContentType] = m.ContentType
	}
	if m.SchemaVersion != 0 {
		h[outbox.HeaderSchemaVersion] = strconv.Itoa(m.SchemaVersion)
	}
	if m.Flags != 0 {
		h[outbox.HeaderFlags] = strconv.FormatInt(int64(m.Flags), 10)
	}
	set(outbox.HeaderTenant, m.Metadata.Tenant)
	set(outbox.HeaderCorrelationID, m.Metadata.CorrelationID)
	if correlation := m.Metadata.CorrelationID; cloudevent.IsPlainASCII(correlation) {
		h[cloudevent.WatermillCorrelationID] = correlation
	} else {
		set(cloudevent.WatermillCorrelationID, correlation)
	}
	set(outbox.HeaderCausationID, m.Metadata.CausationID)
	set(outbox.HeaderActor, m.Metadata.Actor)
	for name, value := range m.Metadata.Headers {
		if cloudevent.IsTraceHeader(name, value) {
			h[name] = value
		} else {
			h[outbox.HeaderPrefix+cloudevent.EscapeName(name)] = cloudevent.Escape(value) // an empty value is sent too
		}
	}
	if baggage := m.Metadata.Headers[instrument.HeaderBaggage]; cloudevent.IsPlainASCII(baggage) { // a copy for W3C propagators
		h[instrument.HeaderBaggage] = baggage
	}
	msg := message.NewMessage(id, m.Data)
	msg.Metadata = h
	return msg
}

// encodeRedriven is like encode, but flags m as published out of order.
func (e *encoder) encodeRedriven(m eventstore.OutboxMessage, previous eventstore.Position) *message.Message {
	msg := e.encode(m, previous)
	msg.Metadata[outbox.HeaderRedriven] = cloudevent.RedrivenValue
	return msg
}

// encodeSkip returns the skip marker that is published in place of m while m's partition key is blocked.
func (e *encoder) encodeSkip(m eventstore.OutboxMessage, previous eventstore.Position) *message.Message {
	return e.encodeMarker(m, previous, "skip")
}

// encodeDiscarded returns the marker which announces that the skipped message m will never be published.
func (e *encoder) encodeDiscarded(m eventstore.OutboxMessage, previous eventstore.Position) *message.Message {
	msg := e.encodeMarker(m, previous, "discarded")
	msg.Metadata[outbox.HeaderRedriven] = cloudevent.RedrivenValue
	return msg
}

func (e *encoder) encodeMarker(m eventstore.OutboxMessage, previous eventstore.Position, label string) *message.Message {
	msg := e.encodeControl(outbox.KindSkip, cloudevent.SkipType, m.Topic, m.Partition, m.Position, previous, label)
	msg.Metadata[outbox.HeaderPartitionKey] = cloudevent.Escape(partitionKeyOf(m))
	return msg
}

// partitionKeyOf returns m's partition key, which for an event defaults to its stream ID.
func partitionKeyOf(m eventstore.OutboxMessage) string {
	if m.PartitionKey == "" && m.Version > 0 {
		return m.Stream.String()
	}
	return m.PartitionKey
}

// encodeHead returns a head message, which states that the topic and partition have no message in (previous, position].
func (e *encoder) encodeHead(topic string, partition int, position, previous eventstore.Position) *message.Message {
	return e.encodeControl(outbox.KindHead, cloudevent.HeadType, topic, partition, position, previous)
}

// encodeControl returns a head message or skip marker. Its ID is a hash, so it is the same when the message is sent
// again.
func (e *encoder) encodeControl(kind outbox.Kind, typ, topic string, partition int, position, previous eventstore.Position, label ...string) *message.Message {
	h := make(message.Metadata, 12)
	e.setChainHeaders(h, topic, partition, position, previous)
	name := strings.Join(append([]string{topic, h[outbox.HeaderPartition], h[outbox.HeaderPosition]}, label...), "\x00")
	h[outbox.HeaderKind], h[outbox.HeaderType] = string(kind), typ
	h[outbox.HeaderID] = uuid.NewSHA1(e.epoch, []byte(name)).String()
	msg := message.NewMessage(h[outbox.HeaderID], nil)
	msg.Metadata = h
	return msg
}

// setChainHeaders sets the headers that all kinds of messages have.
func (e *encoder) setChainHeaders(h message.Metadata, topic string, partition int, position, previous eventstore.Position) {
	h[outbox.HeaderSpecVersion] = cloudevent.SpecVersion
	h[outbox.HeaderSource] = e.source
	h[outbox.HeaderEpoch] = e.epochText
	h[outbox.HeaderTopic] = cloudevent.Escape(topic)
	h[outbox.HeaderPartition] = strconv.Itoa(partition)
	h[outbox.HeaderPosition] = position.String()
	h[outbox.HeaderPrevious] = previous.String()
}
