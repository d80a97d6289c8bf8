package eventstore

import (
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/internal/command/tagging"
)

// Flags is a bit set that describes how an event is stored. See [FlagTenant] and [FlagMoved]. The other bits are
// reserved, so that later releases can add flags without changing the table. Preserve unknown bits.
type Flags int32

// EventData is an event that has not been stored yet. [Catalog.Encode] creates it from a Go value. If you build it by
// hand, only Type and Data are needed.
type EventData struct {
	// ID identifies the event. If it is zero, the store assigns a version 7 UUID (RFC 9562). Setting it makes the
	// append safe to retry; see [Appender].
	ID uuid.UUID
	// Type is the stored name of the event type, such as "account.deposited".
	Type string
	// SchemaVersion is the version of the payload's schema, starting at 1. Zero is stored as 1.
	SchemaVersion int
	// ContentType is the media type of Data. It defaults to application/octet-stream.
	ContentType string
	// Data is the encoded payload. The store treats it as opaque, except that it encrypts personal fields.
	Data []byte
	// Metadata is merged with the metadata of the append's context. Fields set here take precedence.
	Metadata Metadata
	Flags    Flags
	// Replaces is a copy of the "daybook-replaces" header that [Catalog.Encode] set. An append restores the header from
	// it, so callers can overwrite Metadata. It is empty in a stored event.
	Replaces string `json:",omitempty" msgpack:",omitempty"`
	// Tags holds the tags and unique values that [Catalog.Encode] computed. It is opaque, and nil in a stored event.
	Tags *tagging.Set `json:"-" msgpack:"-"`
}

// RecordedEvent is a stored event with its payload still encoded. Stored events never change.
type RecordedEvent struct {
	EventData
	Stream StreamID
	// Version is the event's number in its stream. Versions start at 1 and have no gaps.
	Version Version
	// Position orders the event in the log. Within a stream, positions increase with versions.
	Position Position
	// Partition is derived from PartitionKey by a hash. Events with the same key are delivered in order.
	Partition    int
	PartitionKey string
	// RecordedAt is the time of the append by the store's clock, in UTC with microsecond precision. All events of an
	// append share it. Do not order events by it: the times of two appends may disagree with their positions.
	RecordedAt time.Time
}

// Event is a decoded event, as folds and handlers receive it. See [RecordedEvent] for the meaning of its fields.
type Event[E any] struct {
	Payload    E
	ID         uuid.UUID
	Stream     StreamID // without the tenant; see [RecordedEvent.ShortStream]
	Version    Version
	Position   Position
	RecordedAt time.Time
	Metadata   Metadata
}
