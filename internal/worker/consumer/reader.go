package consumer

import (
	"context"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/worker/lease"
)

// Reader reads a source and commits its checkpoint for a worker that has its own loop and finishes events in any order.
// It lasts for one lease term.
type Reader struct{ t *term }

// NewReader prepares source for a lease term of segment 0. The source must not use Batch.Held or Batch.Queue.
func NewReader(lt *lease.Term, source Source) (Reader, error) {
	spec, cfg := Spec{Ref: Ref(lt.Ref()), Applier: fixedPlan{}}, Config{Lease: lt.Config.Lease}
	w := &Worker{spec: spec, source: source, cfg: cfg, settingsSQL: settingsSQL(spec, cfg)}
	t := w.newTerm(lt)
	return Reader{t}, t.begin()
}

// Read passes each batch after from to deliver, together with the progress after that batch. It returns only with an
// error, which the caller passes to [Reader.ReadError]. It may run on another goroutine.
func (r Reader) Read(ctx context.Context, from Progress, deliver func([]eventstore.RecordedEvent, Progress) error) error {
	ctx, feed, err := r.t.openFeed(ctx, from)
	if err != nil {
		return err
	}
	defer feed.Close()
	for idle := true; ctx.Err() == nil; {
		batch, err := feed.Next(ctx, time.Time{})
		if err != nil {
			return err
		}
		from = batch.progressAfter(from, r.t.Partitions, len(batch.Events))
		if idle = idle && len(batch.Events) == 0; idle && !batch.More {
			r.t.SetIdle()
		}
		if err := deliver(batch.Events, from); err != nil {
			return err
		}
	}
	return ctx.Err()
}

// ReadError turns an error of [Reader.Read] into one that stops the worker or makes it wait.
func (r Reader) ReadError(err error) error { return r.t.sourceError(err) }

// Commit durably commits a plan together with the progress. It fails if another owner has taken over.
func (r Reader) Commit(plan Plan, to Progress) error {
	err := r.t.transactWith(r.t.work, planInput{applier: fixedPlan{plan}}, to, nil)
	if err == nil {
		r.t.SetApplied(to)
	}
	return err
}

// Skip commits progress without effects. A server crash may undo it.
func (r Reader) Skip(to Progress) error {
	if _, stream := r.t.w.source.(Stream); !stream && r.t.TryAdvance(to) {
		return nil
	}
	return r.t.Commit(to, nil, nil)
}

// fixedPlan is an [Applier] that returns a given plan.
type fixedPlan struct{ plan Plan }

func (fixedPlan) Relaxed() bool { return false }
func (f fixedPlan) Plan(context.Context, []eventstore.RecordedEvent) (Plan, error) {
	return f.plan, nil
}
