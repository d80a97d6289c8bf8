package inboxworker

import (
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/worker/consumer"
	"github.com/daybook-go/daybook/outbox/inbox"
)

const (
	// unreadableTopic is the topic of the dead letters for unreadable messages. Each gets its own partition key.
	unreadableTopic = "unreadable"
	// typeUnreadable is the message type of those dead letters.
	typeUnreadable = "daybook.unreadable"
	// maxKeyBytes is the maximum length of a partition key. A longer key may not fit into an index entry, so it could
	// never be parked.
	maxKeyBytes = 2048
)

// parkUnreadable adds a dead letter for an unreadable message to the step, with its payload and headers. A redelivery
// maps to the same dead letter. The message gets a batch of its own: if it exceeds Config.MaxParked and stops the
// inbox, the earlier messages are already committed and acknowledged.
func (f *feed) parkUnreadable(s *step, dl delivery, cause error) {
	if !s.empty() {
		s.postponed = true
		return
	}
	s.full = true
	in := f.in
	in.state.refused.Add(1)
	err := &inbox.UnreadableError{Message: dl.msg.UUID, Err: cause}
	in.state.logUnreadable(in.now(), err)
	headers, _ := protocol.EncodeHeaders(dl.msg.Metadata) // a map of strings always encodes
	sum := sha256.New()
	for _, part := range [][]byte{[]byte(dl.msg.UUID), headers, dl.msg.Payload} {
		_ = binary.Write(sum, binary.BigEndian, uint64(len(part))) // writing to a hash never fails
		sum.Write(part)
	}
	digest := sum.Sum(nil)
	e := eventstore.RecordedEvent{
		EventData: eventstore.EventData{
			ID: uuid.NewSHA1(uuid.Nil, digest), Type: typeUnreadable, Data: dl.msg.Payload, Metadata: eventstore.Metadata{Headers: dl.msg.Metadata},
		},
		Position:     eventstore.PositionAt(int64(binary.BigEndian.Uint64(digest) >> 2)), // identifies the dead letter; not a position in any log
		PartitionKey: fmt.Sprintf("%x", digest[:16]), RecordedAt: in.now(),
	}
	s.batch.Held = append(s.batch.Held, consumer.HeldMessage{Kind: consumer.Refused, Event: e, Topic: unreadableTopic, Err: err})
	in.cfg.Observer.ObserveFailure(eventstore.FailureObservation{
		Consumer: in.ref.Name, Version: in.ref.Version, Topic: in.cfg.Topic, Kind: eventstore.Permanent, Attempt: 1, Parked: true, Err: err,
	})
}

// classifier treats unreadable messages as permanent failures, and passes other errors to own, which may be nil.
func classifier(own eventstore.Classifier) eventstore.Classifier {
	return func(err error) eventstore.FailureKind {
		switch _, unreadable := errors.AsType[*inbox.UnreadableError](err); {
		case unreadable:
			return eventstore.Permanent
		case own != nil:
			return own(err)
		}
		return eventstore.Transient
	}
}
