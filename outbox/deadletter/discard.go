package deadletter

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/worker/parking"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// Discards is the result of [Letters.Discard].
type Discards struct {
	// Letters are the IDs of the discarded dead letters, in the order they were discarded.
	Letters []uuid.UUID
	// Left counts the selected dead letters that were skipped, because they were changed concurrently or their
	// partition key has an earlier dead letter.
	Left int
}

// Discard closes the selected dead letters without processing their messages. The consumer then processes the messages
// queued behind each of them, as if the discarded message had never existed. Options.Reason is required. [Letters.Undo]
// reverses a discard until a later message of the partition key has been processed.
//
// Discard works in position order, in transactions of 100 dead letters, and pauses between them so that the consumer
// can make progress. After an error it returns the dead letters that it has already discarded.
//
// Only the first open dead letter of a partition key can be discarded. For any other, a selection made with [One] fails
// with a [*RefusedError]. Other selections skip it.
//
// Discarding a relay's dead letter cannot be undone. Consumers with access to the store still read the message from the
// outbox. All others are notified that it will never arrive.
func (l *Letters) Discard(ctx context.Context, s Selection, o Options) (Discards, error) {
	var result Discards
	if err := errors.Join(s.validate(), o.validate(true)); err != nil {
		return result, err
	}
	m, err := read(ctx, l, "discard", func(tx pgx.Tx) (matches, error) {
		owner, err := l.resolveOwner(ctx, tx, "discard", s)
		if err != nil {
			return matches{}, err
		}
		return l.match(ctx, tx, "discard", s, owner, "first", o.Expect)
	})
	switch {
	case err != nil:
		return result, err
	case m.NotFirst > 0 && s.filter == nil:
		return result, refuse("discard", s.letter, "its key has an earlier dead letter: redrive or discard that one first")
	}
	result.Left = m.NotFirst
	var pause time.Duration
	for batch := range slices.Chunk(m.ids, discardBatch) {
		if !backoff.Sleep(ctx, pause) {
			return result, l.wrap("discard", ctx.Err())
		}
		began := time.Now()
		var done []uuid.UUID
		err := l.write(ctx, "discard", func(tx pgx.Tx) error {
			done = nil
			for _, id := range batch {
				if err := l.discard(ctx, tx, id.Bytes, o); err == nil {
					done = append(done, id.Bytes)
				} else if s.filter == nil || !errors.Is(err, ErrRefused) {
					return err
				}
			}
			return nil
		})
		if err != nil {
			return result, err
		}
		result.Letters, result.Left = append(result.Letters, done...), result.Left+len(batch)-len(done)
		pause = max(time.Since(began), discardPause)
	}
	return result, nil
}

// A discard fences the segment's worker, which must reload its blocked keys before it can commit again. Without batches
// and pauses, a large discard would stall the consumer until it ends.
const (
	discardBatch = 100
	discardPause = 100 * time.Millisecond
)

// discard discards one dead letter under the lock of its segment. It changes nothing if it refuses.
func (l *Letters) discard(ctx context.Context, tx pgx.Tx, id uuid.UUID, o Options) error {
	dl, err := l.loadOpen(ctx, tx, "discard", id)
	if err != nil {
		return err
	}
	segment, waiting, err := l.lockSegment(ctx, tx, dl)
	switch {
	case err != nil:
		return err
	case segment != nil && (waiting == nil || waiting.First.After(dl.Position)): // its commit can begin earlier
		return refuse("discard", id, "it no longer blocks its key: check its state and try again")
	}
	switch ok, err := l.owner(dl.Consumer, dl.Version).Discard(ctx, tx, dl.stored(), o.by()); {
	case err != nil:
		return err
	case !ok:
		return refuse("discard", id, "it was changed concurrently: check its state and try again")
	case segment == nil:
		return nil
	}
	return registry.ParkedChanged(ctx, tx, l.ref(dl), *segment, false)
}

// lockSegment locks the segment of a dead letter, so that its worker cannot commit, and then locks and reads the state
// of its key. segment is nil if the consumer is no longer installed.
func (l *Letters) lockSegment(ctx context.Context, tx pgx.Tx, dl Letter) (segment *int, waiting *Waiting, err error) {
	if segment, err = registry.LockPartition(ctx, tx, l.ref(dl), dl.Partition); err == nil {
		waiting, err = l.readBlockedKey(ctx, tx, dl, blockedKeySQL+" FOR UPDATE")
	}
	return segment, waiting, err
}

func (l *Letters) ref(dl Letter) registry.Ref {
	return registry.Ref{Store: l.cfg.Schema, Name: dl.Consumer, Version: dl.Version}
}

// stored returns the fields that locate a dead letter and guard a change to it.
func (l *Letter) stored() parking.DeadLetter {
	return parking.DeadLetter{
		ID: l.ID, Key: parking.Key{Topic: l.Topic, PartitionKey: l.Sequence}, Partition: l.Partition,
		Message: eventstore.RecordedEvent{Position: l.Position}, State: string(l.State), Attempts: l.Attempts, ClosedAt: l.ClosedAt,
	}
}
