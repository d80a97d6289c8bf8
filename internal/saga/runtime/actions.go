package runtime

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/saga/store"
	"github.com/daybook-go/daybook/internal/worker/crash"
	"github.com/daybook-go/daybook/internal/worker/service"
	"github.com/daybook-go/daybook/internal/worker/timers"
)

// action is the transaction that executes one item of an operator's plan.
type action struct {
	*txn
	item store.PlanItem
	args store.PlanArguments
	inst *instance
}

// executeNext executes the next item of a due plan, and reports whether a plan was due. The lock on the plan keeps its
// items in order and at the plan's rate.
//
// Callers pass nil for failed and cause. If the database rejects an item's effects, executeNext calls itself with that
// item and error, and records the item as refused.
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
				refusal = fmt.Errorf("its effects cannot be written: %w", cause)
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
	if ctx.Err() == nil && failed == nil && (causedByInput(err) || tenancy.IsPaused(err)) {
		return p.executeNext(ctx, &a.item, err)
	}
	if err != nil {
		return false, err
	}
	if a.inst != nil && a.inst.Buffered > 0 && a.counts[Refused] == 0 { // the action may have fixed a failing input
		delete(p.failures, a.inst.ID)
		p.wakeUp()
	}
	return a.item.Plan != "", nil
}

// execute locks the instance and applies the item. A refusal leaves the instance unchanged. After an error, the caller
// must roll back.
func (a *action) execute(ctx context.Context, tx pgx.Tx, b *pgx.Batch) (refusal, err error) {
	if err := tx.SendBatch(ctx, a.load(&pgx.Batch{}, nil, nil, a.item.ID)).Close(); err != nil {
		return nil, fmt.Errorf("saga: lock an instance of plan %s: %w", a.item.Plan, err)
	}
	if len(a.item.Arguments) > 0 {
		if err := json.Unmarshal(a.item.Arguments, &a.args); err != nil {
			return fmt.Errorf("decode the plan's arguments: %w", err), nil
		}
	}
	a.inst = a.instances[a.item.ID]
	switch inst, name := a.inst, a.item.Action.Name; {
	case inst == nil:
		return errors.New("it no longer exists"), nil
	case name == flow.ActionPause:
		return a.pause(b), nil
	case name == flow.ActionResume:
		return a.resume(b), nil
	case inst.IsHeldEvent() && inst.PausedAt == nil:
		return a.resolveHeld(ctx, tx, b)
	case inst.machine == nil && !inst.IsHeldEvent():
		return fmt.Errorf("this process lacks version %d of the definition: deploy that version", inst.Header.Version), nil
	case inst.PausedAt != nil:
		return errors.New("it is paused: resume it first"), nil
	case inst.Buffered > 0 && !inst.inputFails():
		return errors.New("its buffered inputs have not been processed yet: try again in a moment"), nil
	case inst.Buffered > 0 && name == flow.ActionRetry && inst.Header.Stuck.Cause.Earlier:
		return a.countEarlier(ctx, tx, b)
	case inst.Buffered > 0 && name == flow.ActionRetry:
		a.Store.Annotate(b, inst.Row, a.entry("retry: the failing buffered input is processed again"))
		return nil, nil
	case inst.Buffered > 0 && name == flow.ActionSkip:
		return a.skipInput(ctx, tx, b)
	case inst.Buffered > 0 && name != flow.ActionCancel:
		return errors.New("a failing buffered input comes first: deploy a fix, skip the input, or cancel"), nil
	case name == flow.ActionSkip:
		return errors.New("no buffered input is failing: there is nothing to skip"), nil
	}
	return a.passToMachine(ctx, tx, b)
}

func (a *action) entry(text string) flow.Entry {
	return flow.Entry{Kind: "action", Text: text, Actor: a.item.Action.Actor, Reason: a.item.Action.Reason}
}

// pause suspends the instance. Its timers keep their due times.
func (a *action) pause(b *pgx.Batch) error {
	switch {
	case a.inst.Ended:
		return errors.New("it has ended")
	case a.inst.PausedAt != nil:
		return errors.New("it is paused already")
	}
	a.inst.PausedAt = &a.Now
	a.Store.Annotate(b, a.inst.Row, a.entry("paused"))
	timers.Pause(b, a.Store.Schema, store.TimerQueue(a.name), a.inst.allTimers(), a.Store.Now())
	return nil
}

func (a *action) resume(b *pgx.Batch) error {
	if a.inst.PausedAt == nil {
		return errors.New("it is not paused")
	}
	var shiftSince *time.Time
	text := "resumed; timers that became due during the pause fire now"
	if a.args.Shift {
		shiftSince, text = a.inst.PausedAt, "resumed; timers are postponed by the length of the pause"
	}
	a.inst.PausedAt = nil
	a.Store.Annotate(b, a.inst.Row, a.entry(text))
	timers.Resume(b, a.Store.Schema, store.TimerQueue(a.name), a.inst.allTimers(), a.Store.Now(), shiftSince)
	a.timerSoon = true
	return nil
}

// passToMachine lets the definition apply a retry, answer, cancel or mark. A retry also reactivates the timers that
// have used up their attempts.
func (a *action) passToMachine(ctx context.Context, tx pgx.Tx, b *pgx.Batch) (refusal, err error) {
	inst, in := a.inst, input{Input: flow.Input{Action: &a.item.Action}}
	in.Action.Refuse = a.args.Refused
	if a.args.Type != "" {
		if err := a.safely(func() error { return a.attachAnswer(&in) }); err != nil {
			return err, nil
		}
	}
	revived := 0
	if in.Action.Name == flow.ActionRetry {
		if revived, err = timers.Revive(ctx, tx, a.Store.Schema, store.TimerQueue(a.name), inst.allTimers(), a.Store.Now()); err != nil {
			return nil, fmt.Errorf("saga: revive timers of %s: %w", inst.Header.Ref, err)
		}
		a.timerSoon = a.timerSoon || revived > 0
	}
	refusal = a.keepAlive(ctx, tx, func() error {
		end, err := a.notes().Begin(ctx, crash.IDOf(fmt.Append(nil, a.item.Plan, *a.item.Number))) // a plan has no lease; see noteInputs
		if err != nil {
			return err
		}
		defer end()
		return a.apply(ctx, inst, in)
	})
	switch {
	case ctx.Err() != nil: // after a timeout, the item stays open for another attempt
		return nil, ctx.Err()
	case service.Marked(refusal):
		return nil, refusal
	case refusal != nil && revived == 0:
		return refusal, nil
	case refusal != nil: // the definition had nothing to retry, but timers were reactivated
		inst.state = nil // the refused reaction may have modified the state
		if err := a.safely(func() error { return a.restore(inst) }); err != nil {
			return nil, reactionError{err}
		}
		if inst.state.Stuck.Reason == flow.DeadLetter {
			inst.state.Stuck = flow.Stuck{}
		}
		a.markChanged(inst, 0)
		inst.history = append(inst.history, a.entry("retry: its failed timers are reactivated"))
	case inst.Buffered > 0: // a cancel also drops the failing input
		return a.skipInput(ctx, tx, b)
	}
	return nil, a.write(ctx, tx, b)
}

// attachAnswer adds the event of a manual answer to the input. The event's ID is the same in every attempt.
func (a *action) attachAnswer(in *input) (err error) {
	in.Action.Event = &eventstore.RecordedEvent{
		EventData: eventstore.EventData{
			ID: uuid.NewSHA1(uuid.MustParse(a.item.Plan), fmt.Appendf(nil, "item %d", *a.item.Number)), Type: a.args.Type,
			SchemaVersion: flow.SchemaVersion(a.inst.machine, a.args.Type), ContentType: eventstore.JSON.ContentType(), Data: a.args.Payload,
			Metadata: eventstore.Metadata{Tenant: a.inst.Header.Tenant, CorrelationID: a.inst.Header.CorrelationID, Actor: in.Action.Actor},
		},
		RecordedAt: a.Now.UTC(),
	}
	in.Payload, err = a.inst.machine.Decode(*in.Action.Event)
	if errors.Is(err, eventstore.ErrUnknownType) || a.args.Type == flow.ResultAnswer && !slices.Contains(a.inst.machine.Types(), a.args.Type) {
		in.Payload = nil
		return nil // the machine decodes the result of a call, or says which events it takes
	}
	return err
}

// skipInput drops the failing buffered input, for a skip or after a cancel. It never drops a timer that still applies,
// because nothing else might wake the instance.
func (a *action) skipInput(ctx context.Context, tx pgx.Tx, b *pgx.Batch) (refusal, err error) {
	inst := a.inst
	first, err := a.Store.Inputs(ctx, tx, inst.ID, 1)
	if err != nil || len(first) == 0 {
		return nil, cmp.Or(err, fmt.Errorf("saga: the buffered inputs of %s are missing", inst.Header.Ref))
	}
	in, _, _ := first[0].Decode() // an unreadable input can be skipped too
	switch skip := a.item.Action.Name == flow.ActionSkip; {
	case skip && in.Timer != "":
		return fmt.Errorf("the failing input is timer %s, and nothing else might wake the instance: deploy a fix, or cancel", in.Timer), nil
	case skip:
		if err := a.clearFailure(inst); err != nil {
			return nil, err
		}
		inst.history = append(inst.history, a.entry("skip: processing continues with the next buffered input"))
	case in.Timer != "" && !inst.ended() && !inst.replacedTimer(in.Timer):
		return nil, a.writeWithout(ctx, tx, b, inst, nil)
	}
	entry := a.entry("an input")
	switch {
	case in.Event != nil: // recorded as processed, so that a redelivery is ignored
		entry.Text, entry.Event, entry.Position = in.Event.Type, in.Event.ID, in.Event.Position
		inst.Position = max(inst.Position, in.Event.Position.Ordinal())
	case in.Reply != nil:
		entry.Step, entry.Text = in.Origin.Step, "the result of command "+in.Reply.Command.String()
	case in.Timer != "":
		entry.Text = "timer " + in.Timer
	}
	entry.Kind = "ignored"
	if entry.Text += " was skipped"; !in.Earlier {
		entry.Text += " because processing it failed"
	}
	inst.history = append(inst.history, entry)
	a.markChanged(inst, 0)
	return nil, a.writeWithout(ctx, tx, b, inst, first)
}
