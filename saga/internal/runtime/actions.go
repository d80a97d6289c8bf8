package runtime

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/flow"
	"github.com/daybook-go/daybook/internal/worker/timers"
	"github.com/daybook-go/daybook/saga/internal/store"
)

// action is the transaction of one item of an operator's plan.
type action struct {
	*txn
	item store.PlanItem
	args store.PlanArguments
	in   *instance
}

// executeNext executes the next item of a due plan, and reports whether there was one. The lock on the plan keeps items
// in order and at the plan's rate. If an item's effects cannot be written, a second call with failed and cause refuses it.
func (p *poller) executeNext(ctx context.Context, failed *store.PlanItem, cause error) (bool, error) {
	a, first := &action{txn: p.newTxn()}, p.begin()
	p.Store.LockPlan(first, &a.item)
	err := p.transact(ctx, a.txn, first, func(ctx context.Context, tx pgx.Tx, b *pgx.Batch) error {
		if a.item.Plan == "" {
			return nil
		}
		var refusal error
		err := p.Store.NextItem(ctx, tx, &a.item)
		if err == nil && a.item.Number != nil {
			a.counts[Acted]++
			if failed != nil && failed.Plan == a.item.Plan && failed.ID == a.item.ID {
				refusal = fmt.Errorf("what follows cannot be written: %w", cause)
			} else if refusal, err = a.execute(ctx, tx, b); err == nil {
				p.cfg.Probe("acted")
			}
		}
		if refusal != nil {
			a.counts[Refused]++
		}
		p.Store.FinishItem(b, a.item, refusal)
		return err
	})
	if ctx.Err() == nil && failed == nil && causedByInput(err) {
		return p.executeNext(ctx, &a.item, err)
	}
	if err != nil {
		return false, err
	}
	if a.in != nil && a.in.Buffered > 0 && a.counts[Refused] == 0 { // its inputs may succeed now
		delete(p.failures, a.in.ID)
		p.wakeUp()
	}
	return a.item.Plan != "", nil
}

// execute locks the instance and applies the item. After a refusal nothing has changed; after an error the caller rolls back.
func (a *action) execute(ctx context.Context, tx pgx.Tx, b *pgx.Batch) (refusal, err error) {
	if err := tx.SendBatch(ctx, a.load(&pgx.Batch{}, nil, nil, a.item.ID)).Close(); err != nil {
		return nil, fmt.Errorf("saga: lock an instance of plan %s: %w", a.item.Plan, err)
	}
	if len(a.item.Arguments) > 0 {
		if err := json.Unmarshal(a.item.Arguments, &a.args); err != nil {
			return fmt.Errorf("its arguments cannot be read: %w", err), nil
		}
	}
	a.in = a.instances[a.item.ID]
	switch in, name := a.in, a.item.Action.Name; {
	case in == nil:
		return errors.New("it is not there any more"), nil
	case name == flow.ActionPause:
		return a.pause(b), nil
	case name == flow.ActionResume:
		return a.resume(b), nil
	case in.machine == nil:
		return fmt.Errorf("no definition of version %d is here: deploy a program that has it", in.Header.Version), nil
	case in.PausedAt != nil:
		return errors.New("it is paused: resume it first"), nil
	case in.Buffered > 0 && !in.inputFails():
		return errors.New("what was kept for it has not been taken yet: try again in a moment"), nil
	case in.Buffered > 0 && name == flow.ActionRetry:
		a.Store.Annotate(b, in.Row, a.entry("retry: what was kept for it is tried again"))
		return nil, nil
	case in.Buffered > 0 && name == flow.ActionSkip:
		return a.skipInput(ctx, tx, b)
	case in.Buffered > 0 && name != flow.ActionCancel:
		return errors.New("what was kept for it comes first, and fails: mend the program, pass by what fails with skip, or cancel"), nil
	case name == flow.ActionSkip:
		return errors.New("nothing that was kept for it fails: there is nothing to pass by"), nil
	}
	return a.passToMachine(ctx, tx, b)
}

func (a *action) entry(text string) flow.Entry {
	return flow.Entry{Kind: "action", Text: text, Actor: a.item.Action.Actor, Reason: a.item.Action.Reason}
}

// pause suspends the instance. Its timers keep their due times.
func (a *action) pause(b *pgx.Batch) error {
	switch {
	case a.in.Ended:
		return errors.New("it has ended")
	case a.in.PausedAt != nil:
		return errors.New("it is paused already")
	}
	a.in.PausedAt = &a.Now
	a.Store.Annotate(b, a.in.Row, a.entry("paused"))
	timers.Pause(b, a.Store.Schema, store.TimerQueue(a.name), a.in.allTimers(), a.Store.Now())
	return nil
}

func (a *action) resume(b *pgx.Batch) error {
	if a.in.PausedAt == nil {
		return errors.New("it is not paused")
	}
	var shiftSince *time.Time
	text := "resumed; timers that were due meanwhile fire"
	if a.args.Shift {
		shiftSince, text = a.in.PausedAt, "resumed; timers are shifted by as long as it was paused"
	}
	a.in.PausedAt = nil
	a.Store.Annotate(b, a.in.Row, a.entry(text))
	timers.Resume(b, a.Store.Schema, store.TimerQueue(a.name), a.in.allTimers(), a.Store.Now(), shiftSince)
	a.counts[TimersSet]++ // wakes the timer runner
	return nil
}

// passToMachine applies retry, answer, cancel or mark. A retry also revives exhausted timers.
func (a *action) passToMachine(ctx context.Context, tx pgx.Tx, b *pgx.Batch) (refusal, err error) {
	in, s := a.in, input{Input: flow.Input{Action: &a.item.Action}}
	s.Action.Refuse = a.args.Refused
	if a.args.Type != "" {
		if err := a.safely(func() error { return a.attachAnswer(&s) }); err != nil {
			return err, nil
		}
	}
	revived := 0
	if s.Action.Name == flow.ActionRetry {
		if revived, err = timers.Revive(ctx, tx, a.Store.Schema, store.TimerQueue(a.name), in.allTimers(), a.Store.Now()); err != nil {
			return nil, fmt.Errorf("saga: revive timers of %s: %w", in.Header.Ref, err)
		}
		a.counts[TimersSet] += int64(revived)
	}
	refusal = a.keepAlive(ctx, tx, func() error { return a.apply(ctx, in, s) })
	switch {
	case ctx.Err() != nil: // a timeout is retried, not refused
		return nil, ctx.Err()
	case unavailable(refusal):
		return nil, refusal
	case refusal != nil && revived == 0:
		return refusal, nil
	case refusal != nil: // only timers needed the retry
		in.state = nil // the machine may have changed it
		if err := a.safely(func() error { return a.restore(in) }); err != nil {
			return nil, reactionError{err}
		}
		if in.state.Stuck.Reason == flow.DeadLetter {
			in.state.Stuck = flow.Stuck{}
		}
		a.markChanged(in, 0)
		in.history = append(in.history, a.entry("retry: its timers come again"))
	case in.Buffered > 0: // cancelled while an input fails
		return a.skipInput(ctx, tx, b)
	}
	return nil, a.write(ctx, tx, b)
}

// attachAnswer adds the event of a manual answer to s. Its ID is the same in every attempt.
func (a *action) attachAnswer(s *input) (err error) {
	s.Action.Event = &eventstore.RecordedEvent{
		EventData: eventstore.EventData{
			ID: uuid.NewSHA1(uuid.MustParse(a.item.Plan), fmt.Appendf(nil, "item %d", *a.item.Number)), Type: a.args.Type,
			SchemaVersion: flow.SchemaVersion(a.in.machine, a.args.Type), ContentType: eventstore.JSON.ContentType(), Data: a.args.Payload,
			Metadata: eventstore.Metadata{Tenant: a.in.Header.Tenant, CorrelationID: a.in.Header.CorrelationID, Actor: s.Action.Actor},
		},
		RecordedAt: a.Now.UTC(),
	}
	s.Payload, err = a.in.machine.Decode(*s.Action.Event)
	return err
}

// skipInput drops the failing buffered input, for skip or after cancel. A timer that still applies stays, because
// nothing else may wake the instance.
func (a *action) skipInput(ctx context.Context, tx pgx.Tx, b *pgx.Batch) (refusal, err error) {
	in := a.in
	first, err := a.Store.Inputs(ctx, tx, in.ID, 1)
	if err != nil || len(first) == 0 {
		return nil, cmp.Or(err, fmt.Errorf("saga: the buffered inputs of %s are missing", in.Header.Ref))
	}
	s, _, _ := first[0].Decode() // an unreadable input can be skipped too
	switch skip := a.item.Action.Name == flow.ActionSkip; {
	case skip && s.Timer != "":
		return fmt.Errorf("what fails is timer %s, without which nothing may wake it: mend the program, or cancel", s.Timer), nil
	case skip:
		if err := a.clearFailure(in); err != nil {
			return nil, err
		}
		in.history = append(in.history, a.entry("skip: it goes on with what was kept behind"))
	case s.Timer != "" && !in.ended() && !in.replacedTimer(s.Timer):
		return nil, a.writeWithout(ctx, tx, b, in, nil)
	}
	entry := a.entry("an input")
	switch {
	case s.Event != nil: // recorded as processed, so that a redelivery is ignored
		entry.Text, entry.Event, entry.Position = s.Event.Type, s.Event.ID, s.Event.Position
		in.Position = max(in.Position, s.Event.Position.Ordinal())
	case s.Reply != nil:
		entry.Step, entry.Text = s.Origin.Step, "the end of command "+s.Reply.Command.String()
	case s.Timer != "":
		entry.Text = "timer " + s.Timer
	}
	entry.Kind = "ignored"
	entry.Text += ", which was kept for it and could not be taken, is passed by"
	in.history = append(in.history, entry)
	a.markChanged(in, 0)
	return nil, a.writeWithout(ctx, tx, b, in, first)
}
