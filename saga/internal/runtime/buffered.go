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
	attempts int
	next     time.Time
	state    bool // its state cannot be read
}

// drain processes buffered inputs of an instance in order, and reports whether there were any.
func (p *poller) drain(ctx context.Context, id store.ID) (bool, error) {
	if time.Now().Before(p.failures[id].next) {
		return false, nil
	}
	for limit := MaxInputs; ; {
		t, failed := p.newTxn(), -1
		err := p.transact(ctx, t, t.beginLocked(id), func(ctx context.Context, tx pgx.Tx, b *pgx.Batch) (err error) {
			if in := t.instances[id]; in != nil && in.PausedAt == nil && in.machine != nil && in.Buffered > 0 {
				failed, err = t.applyBuffered(ctx, tx, b, in, limit)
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
		limit = max(failed, 1) // the inputs before the one that fails, or one at a time
	}
}

// applyBuffered processes up to limit inputs. It returns the index of the one that failed, or -1 if none is known.
func (t *txn) applyBuffered(ctx context.Context, tx pgx.Tx, b *pgx.Batch, in *instance, limit int) (int, error) {
	stored, err := t.Store.Inputs(ctx, tx, in.ID, limit)
	if err != nil {
		return -1, err
	}
	inputs := make([]input, len(stored))
	var candidates []store.Delivery
	for n := range inputs {
		s := &inputs[n]
		if s.Input, s.causation, err = stored[n].Decode(); err != nil {
			return n, reactionError{err}
		}
		if s.Event != nil && s.Event.Position.Ordinal() <= in.Position {
			candidates = append(candidates, in.Delivery(s.Event.ID))
		}
	}
	seen, err := t.Store.Delivered(ctx, tx, candidates)
	if err != nil {
		return -1, err
	}
	failed := -1
	err = t.keepAlive(ctx, tx, func() error {
		for n, s := range inputs {
			if err := t.safely(func() error { return t.applyOnce(ctx, in, s, seen) }); err != nil {
				failed = n
				return reactionError{err}
			}
		}
		return nil
	})
	if err != nil {
		return failed, err
	}
	return -1, t.writeWithout(ctx, tx, b, in, stored)
}

// applyOnce applies a buffered input, unless it is a duplicate event or an obsolete timer.
func (t *txn) applyOnce(ctx context.Context, in *instance, s input, seen map[store.Delivery]bool) (err error) {
	if s.Timer != "" && (in.ended() || in.replacedTimer(s.Timer)) {
		t.counts[TimersIgnored]++
		return nil
	}
	if e := s.Event; e != nil {
		if seen[in.Delivery(e.ID)] {
			return nil
		}
		seen[in.Delivery(e.ID)] = true
		return t.applyParts(ctx, in, s)
	}
	return t.apply(ctx, in, s)
}

// applyParts applies the parts of a buffered event that concern the instance.
func (t *txn) applyParts(ctx context.Context, in *instance, whole input) error {
	parts, err := flow.Expand(in.machine, whole.Event)
	if err != nil {
		return err
	}
	applied := false
	for _, part := range parts {
		s := whole
		s.Stored, s.Event, s.Payload = whole.Event, part.Event, part.Payload
		if part.Split {
			v, err := t.routeIn(in.machine, part)
			if err != nil {
				return err
			}
			if s.ByKey = slices.Contains(v.keys, in.Key); !v.answers {
				s.Origin = flow.Origin{}
			}
			if !s.ByKey && s.Origin == (flow.Origin{}) && v.start != in.Key {
				continue
			}
		}
		if err := t.apply(ctx, in, s); err != nil {
			return err
		}
		applied = true
	}
	if !applied {
		return t.ignoreUnread(in, whole)
	}
	return nil
}

// ignoreUnread skips an event that the instance's version does not read. A process without that version buffered it.
func (t *txn) ignoreUnread(in *instance, s input) error {
	if err := t.clearFailure(in); err != nil {
		return err
	}
	fx := flow.Effects{Ignored: 1}
	if !in.Ended {
		fx.History = []flow.Entry{{Kind: "ignored", Text: fmt.Sprintf("%s, which version %d does not read, was kept for it", s.Event.Type, in.Header.Version)}}
	}
	t.record(in, s, fx)
	return nil
}

// clearFailure restores the stuck state from before an input failed or the definition was missing.
func (t *txn) clearFailure(in *instance) error {
	if err := t.safely(func() error { return t.restore(in) }); err != nil {
		return reactionError{err}
	}
	if s := &in.state.Stuck; s.Reason == flow.HandlerMissing || s.Cause.Code == flow.InputFailed {
		*s = flow.Stuck{}
		in.state.UpdateStuck(flow.Input{Now: t.Now}, flow.Effects{})
	}
	return nil
}

// writeWithout is [txn.write] that also removes the first inputs, and later buffered timers that were cancelled or set again.
func (t *txn) writeWithout(ctx context.Context, tx pgx.Tx, b *pgx.Batch, in *instance, first []store.Input) error {
	var numbers []int64
	var last int64
	for _, s := range first {
		numbers, last = append(numbers, s.Number), s.Number
	}
	if len(in.timers) > 0 || in.cancelAll {
		later, err := t.Store.BufferedTimers(ctx, tx, in.ID, last)
		if err != nil {
			return err
		}
		for _, timer := range later {
			if s, _, err := timer.Decode(); err == nil && in.replacedTimer(s.Timer) { // an unreadable input fails in its turn
				numbers = append(numbers, timer.Number)
				t.counts[TimersIgnored]++
			}
		}
	}
	t.removed = len(numbers)
	t.Store.RemoveInputs(b, in.ID, numbers)
	return t.write(ctx, tx, b)
}

// inputFailed schedules a retry. After the last attempt the failure replaces any other stuck reason, because it must be
// resolved first. Retries continue at the longest backoff, so that deploying a fix is enough.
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
		if in := t.instances[id]; in != nil && in.Buffered > 0 && in.PausedAt == nil && !in.inputFails() {
			t.setStuck(in, flow.Cause{Code: flow.InputFailed, State: state}.Failure(attempts, cause, t.Now))
			t.Store.Annotate(b, in.Row, flow.Entry{Kind: "stuck", Text: in.Header.Stuck.Text})
		}
		return nil
	})
}
