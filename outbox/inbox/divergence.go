package inbox

import (
	"context"
	"fmt"
	"strconv"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/consumer"
	"github.com/daybook-go/daybook/outbox"
)

// AcceptLoss lets an inbox continue after it stopped because the publisher lost messages that the inbox had processed, in
// a failover or a point-in-time recovery. Correct their effects and discard their dead letters first, and run the inbox
// again afterwards. Its checkpoints stay, so it processes every new message once. The versions that [Latest] compares are
// deleted, because the publisher will use them again.
func AcceptLoss(ctx context.Context, pool *pgxpool.Pool, ref Ref, by By) error {
	return ref.operate(ctx, pool, "accept a loss", AllPartitions, by, func(o *operation) error {
		o.forgetVersions()
		o.audit("accept loss", fmt.Sprintf("applied up to %d", o.applied))
		return nil
	})
}

// diverged reports whether a message's chain bypasses the last message processed in its partition, which the publisher
// must then have lost. The error stops the inbox. It is nil while the step holds work, which has to be committed first.
func (d *feed) diverged(s *step, it *item) (bool, error) {
	tail := d.tails[it.Partition]
	if it.Redriven || !it.Previous.Before(tail) || !it.Position.After(tail) {
		return false, nil
	}
	if !s.empty() {
		return true, nil
	}
	return true, consumer.Stop(&eventstore.HistoryError{
		Reason: fmt.Sprintf("the publisher of topic %q lost commits in a failover or recovery: partition %d continues after position %s, "+
			"but the inbox has processed messages up to %s", d.in.cfg.Topic, it.Partition, it.Previous, tail),
		Remedy: "correct the effects of the lost messages in all partitions, call inbox.AcceptLoss and run the inbox again",
	})
}

// moveTail records a message as the last one processed in its partition.
func (d *feed) moveTail(s *step, it *item) {
	if it.Kind != outbox.KindHead {
		d.tails[it.Partition], s.tails[it.Partition] = it.Position, true
	}
}

// tailKey names a partition's row in inbox_versions. The control character separates it from the keys of [Latest].
func tailKey(partition int) string { return "\x01tail " + strconv.Itoa(partition) }

func (d *feed) readTails(ctx context.Context) error {
	keys := make([]string, len(d.read))
	for p := range keys {
		keys[p] = tailKey(p)
	}
	rows, _ := d.db.Query(ctx, d.in.sql(versionsSQL), d.in.ref.Name, d.in.ref.Version, keys) // ForEachRow returns the error
	stored := map[string]int64{}
	var key string
	var position int64
	if _, err := pgx.ForEachRow(rows, []any{&key, &position}, func() error { stored[key] = position; return nil }); err != nil {
		return fmt.Errorf("inbox: read the last messages of %s: %w", d.in.ref, err)
	}
	for _, key := range keys {
		d.tails = append(d.tails, eventstore.PositionAt(stored[key]))
	}
	return nil
}

func (d *feed) queueTails(s *step) {
	if len(s.tails) == 0 {
		return
	}
	var keys []string
	var positions []int64
	for p := range s.tails {
		keys, positions = append(keys, tailKey(p)), append(positions, d.tails[p].Ordinal())
	}
	s.queue = append(s.queue, func(b *pgx.Batch) { b.Queue(d.in.sql(keepSQL), d.in.ref.Name, d.in.ref.Version, keys, positions) })
}
