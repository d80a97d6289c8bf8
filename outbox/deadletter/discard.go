package deadletter

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/backoff"
	"github.com/daybook-go/daybook/internal/worker/parking"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// Discards is what [Letters.Discard] did.
type Discards struct {
	// Letters were discarded, in this order.
	Letters []uuid.UUID
	// Left is how many selected letters were left because somebody else changed them meanwhile, or because they are behind
	// others of their sequence.
	Left int
}

// Discard decides that the messages of the selected letters take no effect. Each letter is closed, and its sequence goes
// on with what is queued behind it: that is applied as if the message had not been. In the order of the positions, a
// hundred in a transaction, with rests in which the owners of the segments go on; after an error what was done is returned,
// and stays done.
//
// It may skip an event of a sequence for ever, so it needs Options.Reason. [Letters.Undo] takes it back as long as nothing
// later has taken effect. A single letter that is not open, or not the first open one of its sequence, is a
// [*RefusedError]; of a wider selection such are left out.
func (l *Letters) Discard(ctx context.Context, s Selection, o Options) (Discards, error) {
	var d Discards
	if err := errors.Join(s.validate(), o.validate(true)); err != nil {
		return d, err
	}
	m, err := read(ctx, l, "discard", func(tx pgx.Tx) (matches, error) {
		owner, err := l.resolve(ctx, tx, "discard", s)
		if err != nil {
			return matches{}, err
		}
		return l.match(ctx, tx, "discard", s, owner, "first", o.Expect)
	})
	switch {
	case err != nil:
		return d, err
	case m.NotFirst > 0 && s.filter == nil:
		return d, refuse("discard", s.letter, "its key has an earlier dead letter: redrive or discard that one first")
	}
	d.Left = m.NotFirst
	var rest time.Duration
	for batch := range slices.Chunk(m.ids, discardBatch) {
		if !backoff.Sleep(ctx, rest) {
			return d, l.wrap("discard", ctx.Err())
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
			return d, err
		}
		d.Letters, d.Left = append(d.Letters, done...), d.Left+len(batch)-len(done)
		rest = max(time.Since(began), discardRest)
	}
	return d, nil
}

// Whoever discards takes the segment from its owner, who has to read anew what is set aside before anything can be
// committed. Letter by letter that would keep a consumer from all its work for as long as it takes.
const (
	discardBatch = 100
	discardRest  = 100 * time.Millisecond
)

// discard locks the segment of the letter, and changes nothing when it refuses.
func (l *Letters) discard(ctx context.Context, tx pgx.Tx, id uuid.UUID, o Options) error {
	d, err := l.loadOpen(ctx, tx, "discard", id)
	if err != nil {
		return err
	}
	segment, waiting, err := l.lock(ctx, tx, d)
	switch {
	case err != nil:
		return err
	case segment != nil && (waiting == nil || waiting.First != d.Position):
		return refuse("discard", id, "it no longer blocks its key: check its state and try again")
	}
	switch ok, err := l.owner(d.Consumer, d.Version).Discard(ctx, tx, d.stored(), o.by()); {
	case err != nil:
		return err
	case !ok:
		return refuse("discard", id, "it was changed concurrently: check its state and try again")
	case segment == nil:
		return nil
	}
	return registry.ParkedChanged(ctx, tx, l.ref(d), *segment, false)
}

// lock locks the segment of a dead letter, so that its owner cannot commit, and then reads the state of its key.
// segment is nil if the consumer is no longer installed.
func (l *Letters) lock(ctx context.Context, tx pgx.Tx, d Letter) (segment *int, waiting *Waiting, err error) {
	if segment, err = registry.LockPartition(ctx, tx, l.ref(d), d.Partition); err == nil {
		waiting, err = l.waiting(ctx, tx, d, waitingSQL+" FOR UPDATE")
	}
	return segment, waiting, err
}

func (l *Letters) ref(d Letter) registry.Ref {
	return registry.Ref{Store: l.cfg.Schema, Name: d.Consumer, Version: d.Version}
}

// stored returns the fields that locate a dead letter and guard a change to it.
func (l *Letter) stored() parking.DeadLetter {
	return parking.DeadLetter{
		ID: l.ID, Key: parking.Key{Topic: l.Topic, PartitionKey: l.Sequence}, Partition: l.Partition,
		Message: eventstore.RecordedEvent{Position: l.Position}, State: string(l.State), Attempts: l.Attempts, ClosedAt: l.ClosedAt,
	}
}
