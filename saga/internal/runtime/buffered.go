package runtime

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/flow"
	"github.com/daybook-go/daybook/saga/internal/store"
)

// inputFailure is the retry state of an instance whose first buffered input fails.
type inputFailure struct {
	attempts        int
	next            time.Time
	stateUnreadable bool // the failure is that the instance's state cannot be read
}

// drain processes a batch of an instance's buffered inputs in order, and reports whether it removed any.
func (p *poller) drain(ctx context.Context, id store.ID) (bool, error) {
	if time.Now().Before(p.failures[id].next) {
		return false, nil
	}
	for limit := MaxInputs; ; {
		t, failed := p.newTxn(), -1
		err := p.transact(ctx, t, t.beginLocked(id), func(ctx context.Context, tx pgx.Tx, b *pgx.Batch) (err error) {
			if inst := t.instances[id]; inst != nil && inst.PausedAt == nil && inst.machine != nil && inst.Buffered > 0 {
				failed, err = t.applyBuffered(ctx, tx, b, inst, limit)
			}
			return err
		})
		switch {
		case err == nil:
			delete(p.failures, id)
			return t.removed > 0, nil
		case ctx.Err() != nil || !causedByInput(err):
			return false, err
		case failed == 0 || limit == 1:
			return false, p.inputFailed(ctx, id, err)
		}
		limit = max(failed, 1) // retry the inputs before the failing one, or only the first if that is unknown
	}
}

// applyBuffered processes up to limit inputs. It returns the index of the one that failed, or -1 if none is known.
func (t *txn) applyBuffered(ctx context.Context, tx pgx.Tx, b *pgx.Batch, inst *instance, limit int) (int, error) {
	stored, err := t.Store.Inputs(ctx, tx, inst.ID, limit)
	if err != nil {
		return -1, err
	}
	inputs := make([]input, len(stored))
	var candidates []store.Delivery
	for n := range inputs {
		in := &inputs[n]
		if in.Input, in.causation, err = stored[n].Decode(); err != nil {
			return n, reactionError{err}
		}
		if in.Event != nil && in.Event.Position.Ordinal() <= inst.Position {
			candidates = append(candidates, inst.Delivery(in.Event.ID))
		}
	}
	seen, err := t.Store.Delivered(ctx, tx, candidates)
	if err != nil {
		return -1, err
	}
	failed := -1
	err = t.keepAlive(ctx, tx, func() error {
		for n, in := range inputs {
			if err := t.safely(func() error { return t.applyOnce(ctx, inst, in, seen) }); err != nil {
				failed = n
				return reactionError{err}
			}
		}
		return nil
	})
	if err != nil {
		return failed, err
	}
	return -1, t.writeWithout(ctx, tx, b, inst, stored)
}

// applyOnce applies a buffered input, unless it is a duplicate event or an obsolete timer.
func (t *txn) applyOnce(ctx context.Context, inst *instance, in input, seen map[store.Delivery]bool) (err error) {
	if in.Timer != "" && (inst.ended() || inst.replacedTimer(in.Timer)) {
		t.counts[TimersIgnored]++
		return nil
	}
	if e := in.Event; e != nil {
		if seen[inst.Delivery(e.ID)] {
			return nil
		}
		seen[inst.Delivery(e.ID)] = true
		return t.applyParts(ctx, inst, in)
	}
	return t.apply(ctx, inst, in)
}

// applyParts upcasts a buffered event, which may split it, and applies the parts that concern the instance.
func (t *txn) applyParts(ctx context.Context, inst *instance, whole input) error {
	parts, err := flow.Expand(inst.machine, whole.Event)
	if err != nil {
		return err
	}
	applied := false
	for _, part := range parts {
		in := whole
		in.Stored, in.Event, in.Payload = whole.Event, part.Event, part.Payload
		if part.Split {
			rt, err := t.routeIn(inst.machine, part)
			if err != nil {
				return err
			}
			if in.ByKey = slices.Contains(rt.keys, inst.Key); !rt.answers {
				in.Origin = flow.Origin{}
			}
			if !in.ByKey && in.Origin == (flow.Origin{}) && rt.startKey != inst.Key {
				continue
			}
		}
		if err := t.apply(ctx, inst, in); err != nil {
			return err
		}
		applied = true
	}
	if !applied {
		return t.ignoreUnread(inst, whole)
	}
	return nil
}

// ignoreUnread skips an event that the instance's version does not read. Such an event was buffered by a process that
// lacked the version and could not tell.
func (t *txn) ignoreUnread(inst *instance, in input) error {
	if err := t.clearFailure(inst); err != nil {
		return err
	}
	fx := flow.Effects{Ignored: 1}
	if !inst.Ended {
		fx.History = []flow.Entry{{Kind: "ignored", Text: fmt.Sprintf("%s was buffered, but version %d does not read it", in.Event.Type, inst.Header.Version)}}
	}
	t.record(inst, in, fx)
	return nil
}

// clearFailure clears a stuck state that a failing input or a missing definition caused. Any other reason to be stuck
// then applies again.
func (t *txn) clearFailure(inst *instance) error {
	if err := t.safely(func() error { return t.restore(inst) }); err != nil {
		return reactionError{err}
	}
	if stuck := &inst.state.Stuck; stuck.Reason == flow.HandlerMissing || stuck.Cause.Code == flow.InputFailed {
		*stuck = flow.Stuck{}
		inst.state.UpdateStuck(flow.Input{Now: t.Now}, flow.Effects{})
	}
	return nil
}

// writeWithout calls [txn.write], and also removes the given buffered inputs. It removes later buffered timers too, if
// this transaction cancelled them or set them again.
func (t *txn) writeWithout(ctx context.Context, tx pgx.Tx, b *pgx.Batch, inst *instance, first []store.Input) error {
	var numbers []int64
	var last int64
	for _, stored := range first {
		numbers, last = append(numbers, stored.Number), stored.Number
	}
	if len(inst.timers) > 0 || inst.cancelAll {
		later, err := t.Store.BufferedTimers(ctx, tx, inst.ID, last)
		if err != nil {
			return err
		}
		for _, timer := range later {
			if in, _, err := timer.Decode(); err == nil && inst.replacedTimer(in.Timer) { // an unreadable input fails when it is processed
				numbers = append(numbers, timer.Number)
				t.counts[TimersIgnored]++
			}
		}
	}
	t.removed = len(numbers)
	t.Store.RemoveInputs(b, inst.ID, numbers)
	return t.write(ctx, tx, b)
}

// inputFailed schedules a retry of a failed buffered input. After the last attempt it marks the instance as stuck. That
// replaces any other stuck reason, because the input must be resolved first. Retries then continue at the longest
// backoff, so that deploying a fix is enough.
func (p *poller) inputFailed(ctx context.Context, id store.ID, cause error) error {
	attempts := p.failures[id].attempts + 1
	state := errors.Is(cause, flow.ErrState)
	if !p.policy.Spent(attempts) {
		p.failures[id] = inputFailure{attempts, time.Now().Add(p.policy.Delay(attempts, nil)), state}
		return nil
	}
	p.failures[id] = inputFailure{attempts, time.Now().Add(p.policy.Cap), state}
	t := p.newTxn()
	return p.transact(ctx, t, t.beginLocked(id), func(_ context.Context, _ pgx.Tx, b *pgx.Batch) error {
		if inst := t.instances[id]; inst != nil && inst.Buffered > 0 && inst.PausedAt == nil && !inst.inputFails() {
			t.setStuck(inst, flow.Cause{Code: flow.InputFailed, State: state}.Failure(attempts, cause, t.Now))
			t.Store.Annotate(b, inst.Row, flow.Entry{Kind: "stuck", Text: inst.Header.Stuck.Text})
		}
		return nil
	})
}
