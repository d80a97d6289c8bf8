package outbox

// These are the headers of a published message, as keys of Watermill's Metadata. They are CloudEvents 1.0 attributes,
// with the prefix ce_ of the Kafka protocol binding. CloudEvents defines the first group, partitionkey in its
// Partitioning extension. The second group holds Daybook's extension attributes.
//
// Values are percent-encoded as in the HTTP protocol binding (§3.1.3.2), so that they survive the header rules of any
// broker: a space, a double quote, a percent sign and every byte outside printable ASCII become %XX. A header with an
// empty value is omitted. For values without percent-encoding, see [KafkaBinding].
const (
	HeaderSpecVersion     = "ce_specversion"     // "1.0"
	HeaderID              = "ce_id"              // the event ID, which is also the UUID of the message
	HeaderSource          = "ce_source"          // urn:daybook:<epoch>/<schema>
	HeaderType            = "ce_type"            // the event's type, or "daybook.head" or "daybook.skip" for control messages
	HeaderTime            = "ce_time"            // when the event was recorded: RFC 3339, UTC, microseconds
	HeaderSubject         = "ce_subject"         // the stream ID, such as "account-42"; events only
	HeaderDataContentType = "ce_datacontenttype" // the media type of the payload
	HeaderPartitionKey    = "ce_partitionkey"    // the key within which messages are ordered; not the broker's key, see PartitionKey

	HeaderKind          = "ce_kind"          // a Kind: "event", "message", "head" or "skip"
	HeaderEpoch         = "ce_epoch"         // the epoch of the store
	HeaderTopic         = "ce_topic"         // the topic of the message
	HeaderPartition     = "ce_partition"     // the store's partition, from 0
	HeaderPosition      = "ce_position"      // the position in the log
	HeaderPrevious      = "ce_previous"      // the position of the previous message of this topic and partition, or "0"
	HeaderStreamVersion = "ce_streamversion" // the event's version in its stream; events only
	HeaderSchemaVersion = "ce_schemaversion" // the schema version of the payload
	HeaderTenant        = "ce_tenant"        // Metadata.Tenant
	HeaderCorrelationID = "ce_correlationid" // Metadata.CorrelationID
	HeaderCausationID   = "ce_causationid"   // Metadata.CausationID
	HeaderActor         = "ce_actor"         // Metadata.Actor
	HeaderFlags         = "ce_flags"         // the event's flags, unless they are zero
	HeaderRedriven      = "ce_redriven"      // "1" on a message that is published late because its key was blocked
)

const (
	// HeaderContentType repeats [HeaderDataContentType], without percent-encoding, for tools that do not know
	// CloudEvents. It is omitted unless its value is printable ASCII. With [KafkaBinding] it is the only content type.
	HeaderContentType = "content-type"
	// HeaderPrefix precedes the name of each header in the event's metadata. Bytes of the name that are not token
	// characters (RFC 9110, §5.6.2) are percent-encoded.
	//
	// The W3C Trace Context headers traceparent and tracestate are sent without prefix or encoding if their value is
	// printable ASCII. The header baggage is sent both with and without the prefix.
	HeaderPrefix = "header_"
)

// Kind distinguishes events and enqueued messages from the relay's control messages.
type Kind string

const (
	// KindEvent is an event, exactly as it is stored in the log.
	KindEvent Kind = "event"
	// KindMessage is a message without a stream. It comes from [Enqueue] or from a route's Map function.
	KindMessage Kind = "message"
	// KindHead is a head message. It has no payload, and states that its topic and partition have been published up to
	// its position. It is never the predecessor of another message.
	KindHead Kind = "head"
	// KindSkip is a skip marker. It has no payload, and takes the place of a message whose partition key is blocked
	// because the broker rejected that message or an earlier one. The message follows later with [HeaderRedriven]. If
	// the marker itself has HeaderRedriven, an operator has discarded the message.
	KindSkip Kind = "skip"
)

// IsMessage reports whether k is [KindEvent] or [KindMessage], the kinds that a consumer handles.
func (k Kind) IsMessage() bool { return k == KindEvent || k == KindMessage }
