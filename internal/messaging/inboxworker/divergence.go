package inboxworker

import (
	"context"
	"fmt"
	"strconv"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/worker/consumer"
	"github.com/daybook-go/daybook/outbox"
)

// diverged reports whether a new message's predecessor lies before the last message processed in its partition. That
// means that the publisher has lost the processed message. The returned error stops the inbox. It is nil if the step is
// not empty, so that the step is committed first.
func (f *feed) diverged(s *step, it *item) (bool, error) {
	tail := f.tails[it.Partition]
	if it.Redriven || !it.Previous.Before(tail) || !it.Position.After(tail) {
		return false, nil
	}
	if !s.empty() {
		return true, nil
	}
	return true, consumer.Stop(&eventstore.HistoryError{
		Reason: fmt.Sprintf("the publisher of topic %q lost commits in a failover or recovery: partition %d continues after position %s, "+
			"but the inbox has processed messages up to %s", f.in.cfg.Topic, it.Partition, it.Previous, tail),
		Remedy: "correct the effects of the lost messages in all partitions, call inbox.AcceptLoss and run the inbox again",
	})
}

// moveTail records a message as its partition's tail, which is the last message processed there.
func (f *feed) moveTail(s *step, it *item) {
	if it.Kind != outbox.KindHead {
		f.tails[it.Partition], s.tails[it.Partition] = it.Position, true
	}
}

// tailKey returns the key of the row in inbox_versions that stores a partition's tail. The control character prevents
// collisions with the entity keys of [inbox.Latest].
func tailKey(partition int) string { return "\x01tail " + strconv.Itoa(partition) }

func (f *feed) readTails(ctx context.Context) error {
	keys := make([]string, len(f.read))
	for p := range keys {
		keys[p] = tailKey(p)
	}
	rows, _ := f.db.Query(ctx, f.in.sql(versionsSQL), f.in.ref.Name, f.in.ref.Version, keys) // scanVersions returns the error
	stored := map[string]int64{}
	if err := scanVersions(rows, stored); err != nil {
		return fmt.Errorf("inbox: read the last messages of %s: %w", f.in.ref, err)
	}
	for _, key := range keys {
		f.tails = append(f.tails, eventstore.PositionAt(stored[key]))
	}
	return nil
}

func (f *feed) queueTails(s *step) {
	if len(s.tails) == 0 {
		return
	}
	tails := make(map[string]int64, len(s.tails))
	for p := range s.tails {
		tails[tailKey(p)] = f.tails[p].Ordinal()
	}
	s.queue = append(s.queue, func(b *pgx.Batch) { f.in.queueVersions(b, tails) })
}
