package consumer

import (
	"context"
	"errors"
	"math"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/worker/logtail"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// NewFeedTask is [NewTask] for a loop that reads source with [Tenure.Read] and finishes its events in any order.
// spec has no Applier and one segment. The source must not use Batch.Held or Batch.Queue.
func NewFeedTask(spec Spec, source Source, cfg Config, loop func(context.Context, *Tenure) error) *Worker {
	spec.Applier = fixedPlan{}
	w := New(spec, source, cfg)
	w.loop = func(t *Tenure) error {
		if err := t.begin(); err != nil {
			return err
		}
		return loop(t.held, t)
	}
	return w
}

type fixedPlan struct{ plan Plan }

func (f fixedPlan) Plan(context.Context, []eventstore.RecordedEvent) (Plan, error) {
	return f.plan, nil
}
func (fixedPlan) Relaxed() bool { return false }

// Epoch is the fencing token of the lease. Any goroutine may call it.
func (t *Tenure) Epoch() int64 { return t.lease.Epoch }

// Applied is the committed progress.
func (t *Tenure) Applied() Progress { return t.applied }

// Read passes each batch after from to deliver, with the progress that it leads to, until an error occurs. It may run on
// another goroutine. Pass its error to [Tenure.ReadError].
func (t *Tenure) Read(ctx context.Context, from Progress, deliver func([]eventstore.RecordedEvent, Progress) error) (err error) {
	var feed Feed
	if stream, ok := t.w.source.(Stream); !ok {
		ctx = logtail.Follow(ctx)
		feed = FollowLog(ctx, t.w.source, t.follower(from))
	} else if feed, err = stream.Follow(ctx, t.follower(from)); err != nil {
		return err
	}
	defer feed.Close()
	for ctx.Err() == nil {
		batch, err := feed.Next(ctx, time.Time{})
		if err != nil {
			return err
		}
		from = batch.target(from, t.lease.Partitions, len(batch.Events))
		if err := deliver(batch.Events, from); err != nil {
			return err
		}
	}
	return ctx.Err()
}

// ReadError classifies an error of [Tenure.Read].
func (t *Tenure) ReadError(err error) error { return t.lookedAt(err) }

// EndsTenure reports whether err rules out a retry under the same lease.
func EndsTenure(err error) bool {
	_, stop := errors.AsType[*stopError](err)
	return stop || errors.Is(err, errLost)
}

// Before returns the part of read that precedes the unfinished events, and at least the committed progress. With
// byPartition an event holds back only its own partition, which costs a checkpoint row for each of the others.
func (t *Tenure) Before(read Progress, unfinished []eventstore.Mark, byPartition bool) Progress {
	marks := make([]eventstore.Mark, t.lease.Partitions)
	limit := int64(math.MaxInt64)
	if !byPartition {
		for _, u := range unfinished {
			limit = min(limit, u.Position.Ordinal()-1)
		}
	}
	for p := range marks {
		marks[p] = eventstore.Mark{Partition: p, Position: eventstore.PositionAt(min(read.at(p), limit))}
	}
	for _, u := range unfinished {
		if m := &marks[u.Partition]; !m.Position.Before(u.Position) {
			m.Position = eventstore.PositionAt(u.Position.Ordinal() - 1)
		}
	}
	return t.applied.Raise(len(marks), eventstore.Position{}, marks)
}

// CommitPlan durably commits a plan together with the progress. It fails if another owner has taken over.
func (t *Tenure) CommitPlan(plan Plan, to Progress) error {
	err := t.transactWith(t.work, fixedPlan{plan}, nil, to, nil)
	if err == nil {
		t.committed(to)
	}
	return err
}

// Skip commits progress without effects. A server crash may undo it.
func (t *Tenure) Skip(to Progress) error {
	if _, stream := t.w.source.(Stream); !stream && t.applied.ahead == nil && to.ahead == nil && t.confirmed(registry.Advance, to) {
		t.committed(to)
		return nil
	}
	return t.move(to)
}
