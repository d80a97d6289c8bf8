package inboxworker

import (
	"context"
	"fmt"
	"slices"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/worker/consumer"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// screen reports whether a message is valid and belongs to the current epoch. It adds an unreadable message to the step
// as a dead letter, and ignores a message of an earlier epoch. An unknown epoch stops the inbox.
func (f *feed) screen(ctx context.Context, s *step, it *item) (bool, error) {
	dl, in := it.deliveries[0], f.in
	switch {
	case dl.err != nil:
		f.parkUnreadable(s, dl, dl.err)
		return false, nil
	case it.Topic != in.cfg.Topic:
		f.parkUnreadable(s, dl, fmt.Errorf("inbox: the topic header is %q, but the message arrived on %q", it.Topic, in.cfg.Topic))
		return false, nil
	case len(it.PartitionKey) > maxKeyBytes:
		f.parkUnreadable(s, dl, fmt.Errorf("inbox: the partition key has %d bytes, more than a relay allows", len(it.PartitionKey)))
		return false, nil
	case it.Epoch == in.epochs.Current:
	case slices.Contains(in.epochs.Earlier, it.Epoch):
		in.state.dropEarlierEpoch(it.Epoch)
		return false, nil
	case in.epochs.Current == uuid.Nil:
		if err := f.adoptEpoch(ctx, it.Epoch); err != nil {
			return false, err
		}
	default:
		return false, consumer.Stop(&eventstore.HistoryError{
			Reason: fmt.Sprintf("topic %q carries a message of epoch %s, but the inbox follows epoch %s", in.cfg.Topic, it.Epoch, in.epochs.Current),
			Remedy: "check whether another store publishes on this topic; if the publisher was restored from a backup, " +
				"correct the effects of the messages after the restore point and call inbox.Rebase",
		})
	}
	if it.Partition < 0 || it.Partition >= in.cfg.Partitions {
		f.parkUnreadable(s, dl, fmt.Errorf("inbox: the message is in partition %d, but Config.Partitions is %d", it.Partition, in.cfg.Partitions))
		return false, nil
	}
	return true, nil
}

// adoptEpoch stores the epoch of the inbox's first message. It needs no fence, because the compare-and-swap succeeds
// only while no epoch is stored.
func (f *feed) adoptEpoch(ctx context.Context, epoch uuid.UUID) error {
	in := f.in
	sourceName := source{in}.Carries()
	next := registry.Epochs{Current: epoch}
	record, err := registry.SwapSource(ctx, f.db, registry.Ref(in.ref), sourceName, next.Record(sourceName))
	if err != nil {
		return fmt.Errorf("inbox: record the epoch that %s follows: %w", in.ref, err)
	}
	known, ok := registry.ParseEpochs(sourceName, record)
	if !ok || known.Current != epoch {
		return fmt.Errorf("inbox: the source record of %s was concurrently changed to %q", in.ref, record) // the next lease term loads the new record
	}
	in.epochs = known
	return nil
}
