package inboxworker

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/worker/parking"
	"github.com/daybook-go/daybook/outbox"
)

// typeSkip is the stored type of a gap row that stores a skip marker.
const typeSkip = "daybook.skip"

// storedGap summarizes the gap rows of one partition. Gap rows store early messages in the table held.
type storedGap struct {
	first, previous eventstore.Position // the position of the first row, and of its predecessor
	since           time.Time
}

// readGaps loads the gap rows of earlier lease terms. It also returns the partitions that have stale rows. Those remain
// when only part of a batch was committed, and the next batch deletes them.
func (in *Inbox) readGaps(ctx context.Context, db *pgxpool.Pool, applied func(int) eventstore.Position) (map[int]*storedGap, map[int]bool, error) {
	rows, _ := db.Query(ctx, in.sql(parking.GapsSQL), in.ref.Name, in.ref.Version)
	gaps, stale := map[int]*storedGap{}, map[int]bool{}
	var partition int
	var position, previous int64
	var since time.Time
	_, err := pgx.ForEachRow(rows, []any{&partition, &position, &previous, &since}, func() error {
		at := eventstore.PositionAt(position)
		if !at.After(applied(partition)) {
			stale[partition] = true
			return nil
		}
		g := gaps[partition]
		if g == nil { // rows come in order of position
			g = &storedGap{first: at, previous: eventstore.PositionAt(previous), since: since}
			gaps[partition] = g
		}
		g.since = backoff.Earliest(g.since, since)
		return nil
	})
	if err != nil {
		return nil, nil, fmt.Errorf("inbox: read the gaps of %s: %w", in.ref, err)
	}
	return gaps, stale, nil
}

// readStored reads up to limit gap rows of a partition, after a position.
func (in *Inbox) readStored(ctx context.Context, db *pgxpool.Pool, partition int, after eventstore.Position, limit int) ([]*item, error) {
	rows, err := in.owner.ReadGap(ctx, db, partition, after, limit)
	if err != nil {
		return nil, fmt.Errorf("inbox: read the stored messages of partition %d of %s: %w", partition, in.ref, err)
	}
	items := make([]*item, len(rows))
	for i, row := range rows {
		it := &item{overdue: true, since: row.Since}
		it.RecordedEvent, it.Topic, it.Previous = row.Message, in.cfg.Topic, row.Previous
		switch {
		case !row.Present && it.Type == typeSkip:
			it.Kind = outbox.KindSkip
		case !row.Present:
			it.Kind = outbox.KindHead
		case it.Stream.IsZero():
			it.Kind = outbox.KindMessage
		default:
			it.Kind = outbox.KindEvent
		}
		items[i] = it
	}
	return items, nil
}

// queueStore queues the statements that store a message or marker as a gap row.
func (in *Inbox) queueStore(b *pgx.Batch, it *item) {
	if it.Kind.IsMessage() {
		in.owner.StoreGap(b, it.RecordedEvent, it.Previous, true)
		return
	}
	marker := eventstore.RecordedEvent{Position: it.Position, Partition: it.Partition, RecordedAt: it.since}
	// A marker is stored as a head message by default, which means that it only advances the checkpoint. That suffices
	// for a marker which announces a discarded message. A marker for a message that will follow later keeps its own
	// type.
	marker.Type = parking.TypeHead
	switch it.Kind {
	case outbox.KindSkip:
		if marker.PartitionKey = it.PartitionKey; !it.Redriven {
			marker.Type = typeSkip
		}
	case outbox.KindHead: // the latest head supersedes earlier ones
		in.owner.DropHeads(b, it.Partition, it.Position)
	}
	in.owner.StoreGap(b, marker, it.Previous, false)
}
