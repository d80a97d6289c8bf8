package deadletter

import (
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/bulk"
)

// State is the state of a dead letter.
type State string

// The states of a dead letter. Retrying and Parked are open: the message has not been processed, and it blocks its
// partition key. The other states are closed.
const (
	// Retrying means that another attempt is scheduled.
	Retrying State = "retrying"
	// Parked means that the dead letter waits for an operator to redrive or discard it.
	Parked State = "parked"
	// Behind means that [Letters.Undo] reopened an earlier dead letter of the partition key, and this message is queued
	// behind it. This dead letter is reopened if its message fails again.
	Behind State = "behind"
	// Applied means that a later attempt succeeded.
	Applied State = "applied"
	// Discarded means that an operator chose to skip the message.
	Discarded State = "discarded"
	// TakenOver means that another version of the consumer processed the message.
	TakenOver State = "taken over"

	// Open and Closed are only for a [Filter]. Open selects Retrying and Parked, and Closed selects all other states.
	Open   State = "open"
	Closed State = "closed"
)

// Open reports whether a dead letter in this state blocks its partition key.
func (s State) Open() bool { return s == Retrying || s == Parked }

// Letter is a dead letter: the record of a failed message. It omits the payload, but Error is the handler's own text
// and may quote it.
type Letter struct {
	ID        uuid.UUID           `json:"id"`
	Consumer  string              `json:"consumer"`
	Version   int                 `json:"version"`
	Topic     string              `json:"topic,omitempty"` // set for relays and inboxes
	Sequence  string              `json:"sequence"`        // the partition key
	Partition int                 `json:"partition"`
	Position  eventstore.Position `json:"position"`
	State     State               `json:"state"`
	// Kind is the kind of the last failure: "transient" or "permanent".
	Kind string `json:"kind"`
	// Attempts counts all attempts. Round counts those since the key was blocked or last redriven.
	Attempts int `json:"attempts"`
	Round    int `json:"round"`
	// Fingerprint is the same for failures with the same cause; see [Letters.Groups].
	Fingerprint string `json:"fingerprint"`
	// Error is the text of the last failure's outermost error.
	Error         string    `json:"error"`
	FirstFailedAt time.Time `json:"first_failed_at"`
	LastFailedAt  time.Time `json:"last_failed_at"`
	Handler       string    `json:"handler"`
	// Program is the module path and version of the binary in which the last failure occurred.
	Program string `json:"program"`
	// ClosedAt and ClosedBy are set once the dead letter is closed. Reason explains a discard or the state [Behind].
	ClosedAt time.Time `json:"closed_at,omitzero"`
	ClosedBy string    `json:"closed_by,omitempty"`
	Reason   string    `json:"reason,omitempty"`
	// The remaining fields describe the failed message.
	MessageID     uuid.UUID          `json:"message_id"`
	Type          string             `json:"type"`
	Stream        string             `json:"stream,omitempty"` // empty if the message is not an event
	StreamVersion eventstore.Version `json:"stream_version,omitempty"`
	RecordedAt    time.Time          `json:"recorded_at"`
}

// letterColumns are the columns of a Letter, in the order of scanTargets. The errors array can be empty.
const letterColumns = `l.letter, l.consumer, l.version, l.topic, l.sequence, l.partition, l.position, l.state, l.kind, l.attempts, l.round,
  l.fingerprint, coalesce(l.errors[1], '') AS error, l.first_failed_at, l.last_failed_at, l.handler, l.program,
  l.closed_at, l.closed_by, l.reason, l.id, l.type, l.stream_id, l.stream_version, l.recorded_at`

func (l *Letter) scanTargets() []any {
	return bulk.Into(&l.ID, &l.Consumer, &l.Version, &l.Topic, &l.Sequence, &l.Partition, &l.Position, &l.State, &l.Kind, &l.Attempts, &l.Round,
		&l.Fingerprint, &l.Error, &l.FirstFailedAt, &l.LastFailedAt, &l.Handler, &l.Program,
		&l.ClosedAt, &l.ClosedBy, &l.Reason, &l.MessageID, &l.Type, &l.Stream, &l.StreamVersion, &l.RecordedAt)
}

// Detail is a dead letter with its message, errors and history.
type Detail struct {
	Letter
	// Message is the failed message, unchanged. Its stream is zero if it is not an event.
	Message eventstore.RecordedEvent `json:"-"`
	// Errors and FirstErrors are the error chains of the last and the first failure, outermost error first.
	Errors      []string `json:"errors"`
	FirstErrors []string `json:"first_errors"`
	// Waiting is the state of the partition key, or nil if the key is not blocked.
	Waiting *Waiting `json:"waiting,omitempty"`
	// Plan is the ID of the running plan that includes the partition key, or zero if there is none.
	Plan    uuid.UUID `json:"plan,omitzero"`
	Actions []Action  `json:"actions,omitempty"`
}

// Waiting describes a blocked partition key.
type Waiting struct {
	// State is "retrying", "parked" or "draining". A draining key has no open dead letter, and its queued messages are
	// being processed.
	State string    `json:"state"`
	DueAt time.Time `json:"due_at,omitzero"`
	Since time.Time `json:"since"`
	// Queued is the number of messages known to be queued behind the dead letter. First is the key's first unprocessed
	// position, and Last is its last known position.
	Queued int64               `json:"queued"`
	First  eventstore.Position `json:"first"`
	Last   eventstore.Position `json:"last"`
}

// Action is the audit record of an operator's action.
type Action struct {
	At     time.Time `json:"at"`
	Actor  string    `json:"actor"`
	What   string    `json:"what"` // such as "redrive", "cancel", "discard", "undo" or "accept gap"
	Plan   uuid.UUID `json:"plan,omitzero"`
	Reason string    `json:"reason,omitempty"`
}
