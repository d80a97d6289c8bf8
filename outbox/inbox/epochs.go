package inbox

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/consumer"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// epochs are the current and earlier histories of the publishing store. They are stored in the consumer's source
// record, in the form "topic ledger, epoch <uuid>, before <uuid> <uuid>". Released binaries parse that form, so it must
// not change.
type epochs struct {
	current uuid.UUID // zero until the first message
	earlier []uuid.UUID
}

// record returns the source record for a source name such as "topic ledger".
func (e epochs) record(sourceName string) string {
	if e.current == uuid.Nil {
		return sourceName
	}
	record, separator := sourceName+registry.EpochMark+e.current.String(), recordEarlier
	for _, id := range e.earlier {
		record, separator = record+separator+id.String(), " "
	}
	return record
}

const recordEarlier = ", before "

// parseRecord returns the epochs of a source record. It reports false if the record is malformed or has another source
// name.
func parseRecord(sourceName, record string) (epochs, bool) {
	var e epochs
	rest, ok := strings.CutPrefix(record, sourceName)
	if !ok || rest == "" {
		return e, ok
	}
	rest, ok = strings.CutPrefix(rest, registry.EpochMark)
	if !ok {
		return e, false
	}
	current, before, _ := strings.Cut(rest, recordEarlier)
	for i, text := range append([]string{current}, strings.Fields(before)...) {
		id, err := uuid.Parse(text)
		if err != nil {
			return e, false
		}
		if i == 0 {
			e.current = id
		} else {
			e.earlier = append(e.earlier, id)
		}
	}
	return e, true
}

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
	case it.Epoch == in.epochs.current:
	case slices.Contains(in.epochs.earlier, it.Epoch):
		in.state.dropEarlierEpoch(it.Epoch)
		return false, nil
	case in.epochs.current == uuid.Nil:
		if err := f.adoptEpoch(ctx, it.Epoch); err != nil {
			return false, err
		}
	default:
		return false, consumer.Stop(&eventstore.HistoryError{
			Reason: fmt.Sprintf("topic %q carries a message of epoch %s, but the inbox follows epoch %s", in.cfg.Topic, it.Epoch, in.epochs.current),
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
	next := epochs{current: epoch}
	record, err := registry.SwapSource(ctx, f.db, registry.Ref(in.ref), sourceName, next.record(sourceName))
	if err != nil {
		return fmt.Errorf("inbox: record the epoch that %s follows: %w", in.ref, err)
	}
	known, ok := parseRecord(sourceName, record)
	if !ok || known.current != epoch {
		return fmt.Errorf("inbox: the source record of %s was concurrently changed to %q", in.ref, record) // the next lease term loads the new record
	}
	in.epochs = known
	return nil
}
