package runtime

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/worker/consumer"
)

// replyApplier consumes the results of a saga's commands.
type replyApplier struct {
	sg     *Saga
	decode func(eventstore.RecordedEvent) (flow.Reply, error)
}

func (replyApplier) Relaxed() bool { return false }

// After pauseAfterReplies consecutive replies that advanced no instance, the consumer waits replyPause between batches.
const (
	pauseAfterReplies = 32
	replyPause        = 20 * time.Millisecond
)

// Pause implements [consumer.Pauser]. In a saga whose steps are answered by events, replies only confirm the commands.
// Collecting such replies into fewer transactions reduces contention with the events for the instances' locks.
func (a replyApplier) Pause() time.Duration {
	if a.sg.quietReplies.Load() < pauseAfterReplies {
		return 0
	}
	return replyPause
}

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

// replyPlan is one attempt to apply a batch of replies.
type replyPlan struct {
	*txn
	events  []eventstore.RecordedEvent
	replies []flow.Reply
	ended   <-chan struct{} // see [consumer.Sole]
}

func (p *replyPlan) OwnsTransaction(ended <-chan struct{}) { p.ended = ended }

func (p *replyPlan) Load(b *pgx.Batch) {
	p.txn = p.newTxn()
	ids := make([]string, len(p.replies))
	for i, r := range p.replies {
		ids[i] = r.Command.String()
	}
	p.load(b, nil, distinct(ids))
}

func (p *replyPlan) Apply(ctx context.Context, tx pgx.Tx, b *pgx.Batch) error {
	if err := p.readOverdue(ctx, tx); err != nil {
		return err
	}
	last := map[uuid.UUID]flow.Reply{}
	for i := range p.replies {
		r := &p.replies[i]
		o, sent := p.origins[r.Command]
		isResult := r.State.Replaces(flow.ReplyState(o.State)) && !(r.Late() && r.State == flow.ReplyFailed)
		switch {
		case !sent, !isResult && !r.Late(): // the command was cleaned up with its instance, or the reply is a duplicate
			continue
		case isResult:
			o.State = string(r.State)
			p.origins[r.Command] = o
			last[r.Command] = *r
		default: // the command keeps its result, but the instance may have to undo it again
			r = &flow.Reply{Command: r.Command, State: flow.ReplyFailed, Code: flow.CodeLate, Reason: cmp.Or(r.Reason, "its handler ran again"), At: r.At}
		}
		if p.reactor != nil && isResult && (r.State == flow.ReplyFailed || r.State == flow.ReplyRefused) {
			if err := p.reactorCommandFailed(ctx, tx, o, *r, &p.events[i]); err != nil {
				return inputError(i, err)
			}
		}
		inst := p.instances[o.From]
		if inst == nil { // a reactor has no instances
			continue
		}
		in := input{Input: flow.Input{Reply: r, Origin: o.Origin}, index: i, causation: r.Command.String(), message: &p.events[i]}
		if err := p.react(ctx, inst, in); err != nil {
			return inputError(i, err)
		}
	}
	if err := p.runLocalSteps(ctx, tx, b, 0, p.ended); err != nil {
		return err
	}
	p.cfg.Probe("reacted")
	for _, r := range last {
		p.changes.Reply(r, p.closed[r.Command])
		delete(p.closed, r.Command)
	}
	return p.write(ctx, tx, b)
}

func (p *replyPlan) Committed() {
	p.txn.Committed()
	if len(p.sends) > 0 || slices.ContainsFunc(p.changed, func(inst *instance) bool { return len(inst.history) > 0 }) {
		p.quietReplies.Store(0)
	} else {
		p.quietReplies.Add(int64(len(p.replies)))
	}
}
