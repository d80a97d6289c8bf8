package mover

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pagesize"
	"github.com/daybook-go/daybook/internal/worker/parking"
	"github.com/daybook-go/daybook/internal/worker/progress"
)

// This file moves the keys at which sagas wait with messages: replies, or events from a topic. The target's log does not
// have those, so they are copied.

// maxQueuedMessages limits the messages that can move behind one dead letter.
const maxQueuedMessages = 1000

func holdsMessages(keys []progress.BlockedKey) []progress.BlockedKey {
	return slices.DeleteFunc(slices.Clone(keys), func(k progress.BlockedKey) bool { return k.ReadsLog || !canMove(k) })
}

// copyMessages replaces the keys that an earlier pause has copied, which are among arrived.
func (c *copier) copyMessages(ctx context.Context, arrived []progress.BlockedKey) error {
	if earlier := holdsMessages(arrived); len(earlier) > 0 {
		err := c.to.transact(ctx, func(tx pgx.Tx) error { return c.to.eachFenced(ctx, tx, readersOf(earlier), c.to.letters().Drop) })
		if err != nil {
			return err
		}
	}
	keys := holdsMessages(c.blocked)
	if len(keys) == 0 {
		return nil
	}
	readers, err := progress.Readers(ctx, c.to.Pool, c.to.Schema)
	if err != nil {
		return err
	}
	used := map[string]int64{} // the last position that each consumer has been given
	for _, k := range keys {
		messages, err := c.from.messagesAt(ctx, k)
		if err != nil {
			return err
		}
		if used[k.Name], err = c.adaptMessages(ctx, k, messages, used[k.Name]); err != nil {
			return err
		}
		reader, _ := readerNamed(readers, k.Name)
		failure := parking.Failure{Message: messages[0], Kind: eventstore.Permanent, Err: parking.ErrCarried, Handler: k.Name, At: time.Now()}
		err = c.to.transact(ctx, func(tx pgx.Tx) error {
			return c.to.eachFenced(ctx, tx, []progress.Reader{reader}, func(ctx context.Context, tx pgx.Tx, o parking.Owner) error {
				return o.CarryMessages(ctx, tx, failure, messages[1:])
			})
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// messagesAt returns the dead letter of a key, and the messages behind it.
func (s *Side) messagesAt(ctx context.Context, k progress.BlockedKey) ([]eventstore.RecordedEvent, error) {
	key := parking.Key{PartitionKey: k.Key}
	letter, err := parking.ReadDeadLetter(ctx, s.Pool, s.owner(k.Reader), key)
	if errors.Is(err, parking.ErrNotOpen) {
		return nil, errKeysChanged
	} else if err != nil {
		return nil, err
	}
	held, err := parking.ReadHeld(ctx, s.Pool, s.owner(k.Reader), key, maxQueuedMessages)
	if err != nil {
		return nil, err
	}
	messages := []eventstore.RecordedEvent{letter.Message}
	for _, h := range held {
		if !h.Present {
			return nil, cannotMove(k, "one of its messages has not arrived")
		}
		messages = append(messages, h.Message)
	}
	if pagesize.Full(messages[1:], maxQueuedMessages) {
		return nil, cannotMove(k, "too many messages wait at it")
	}
	return messages, nil
}

// adaptMessages gives messages the keys, partitions and positions of the target, and returns the last position.
//
// They take the positions of the tenant's own events after a given one. Those precede all later messages, and no message
// has them, because moved events are not published.
func (c *copier) adaptMessages(ctx context.Context, k progress.BlockedKey, messages []eventstore.RecordedEvent, after int64) (int64, error) {
	query := eventlog.TenantQuery{Tenant: c.to.Tenant, After: after, Through: c.events.targetEnd, Filter: eventstore.Filter{Limit: len(messages)}}
	var t translation
	var placed int
	for e, err := range c.to.log().Matching(ctx, query) {
		if err != nil {
			return 0, err
		}
		m := &messages[placed]
		placed++
		m.Position = e.Position
		m.Partition = protocol.PartitionOf(m.PartitionKey, c.to.Store.Partitions())
		t.addMessage(m)
	}
	if placed < len(messages) {
		return 0, cannotMove(k, "more messages wait than the tenant has events")
	}
	return messages[len(messages)-1].Position.Ordinal(), c.apply(ctx, &t)
}
