package runtime

import (
	"context"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/consumer"
	"github.com/daybook-go/daybook/internal/flow"
)

// replyApplier consumes the results of a saga's commands.
type replyApplier struct {
	sg     *Saga
	decode func(eventstore.RecordedEvent) (flow.Reply, error)
}

// Relaxed implements [consumer.Applier].
func (replyApplier) Relaxed() bool { return false }

const (
	pauseAfterReplies = 32
	replyPause        = 20 * time.Millisecond
)

// Pause implements [consumer.Pauser]. Where events answer the steps, replies only confirm them. Fewer transactions for
// such replies leave the instances' locks to the events.
func (a replyApplier) Pause() time.Duration {
	if a.sg.quietReplies.Load() < pauseAfterReplies {
		return 0
	}
	return replyPause
}

// Plan implements [consumer.Applier].
func (a replyApplier) Plan(_ context.Context, events []eventstore.RecordedEvent) (consumer.Plan, error) {
	p := &replyPlan{txn: a.sg.newTxn(), events: events, replies: make([]flow.Reply, len(events))}
	for i, e := range events {
		err := a.sg.safely(func() (err error) {
			p.replies[i], err = a.decode(e)
			return err
		})
		if err != nil {
			return nil, inputError(i, err)
		}
		if p.replies[i].At.IsZero() {
			p.replies[i].At = e.RecordedAt
		}
	}
	return p, nil
}

// replyPlan is one attempt at a batch of replies.
type replyPlan struct {
	*txn
	events  []eventstore.RecordedEvent
	replies []flow.Reply
}

// Load implements [consumer.Plan].
func (p *replyPlan) Load(b *pgx.Batch) {
	p.txn = p.newTxn()
	ids := make([]string, len(p.replies))
	for i, r := range p.replies {
		ids[i] = r.Command.String()
	}
	p.load(b, nil, distinct(ids))
}

// Apply implements [consumer.Plan].
func (p *replyPlan) Apply(ctx context.Context, tx pgx.Tx, b *pgx.Batch) error {
	t := p.txn
	last := map[uuid.UUID]flow.Reply{}
	for i := range p.replies {
		r := &p.replies[i]
		o, sent := t.origins[r.Command]
		if !sent || o.State == string(r.State) { // removed with its instance, or a duplicate
			t.counts[Ignored]++
			continue
		}
		o.State = string(r.State)
		t.origins[r.Command] = o
		last[r.Command] = *r
		if t.reactor != nil && r.State == flow.ReplyFailed {
			if err := t.reactorCommandFailed(ctx, tx, o, *r, &p.events[i]); err != nil {
				return inputError(i, err)
			}
		}
		in := t.instances[o.From]
		if in == nil { // of a reactor
			continue
		}
		s := input{Input: flow.Input{Reply: r, Origin: o.Origin}, index: i, causation: r.Command.String(), message: &p.events[i]}
		if err := t.react(ctx, in, s); err != nil {
			return inputError(i, err)
		}
	}
	p.cfg.Probe("reacted")
	for _, r := range last {
		t.changes.Reply(r)
	}
	return t.write(ctx, tx, b)
}

// Committed implements [consumer.Committed].
func (p *replyPlan) Committed() {
	p.txn.Committed()
	if len(p.sends) > 0 || slices.ContainsFunc(p.changed, func(in *instance) bool { return len(in.history) > 0 }) {
		p.quietReplies.Store(0)
	} else {
		p.quietReplies.Add(int64(len(p.replies)))
	}
}
