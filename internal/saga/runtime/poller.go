package runtime

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/saga/store"
	"github.com/daybook-go/daybook/internal/worker/crash"
	"github.com/daybook-go/daybook/internal/worker/service"
)

const (
	// MaxInputs limits the buffered inputs of one transaction, and the instances of one poll.
	MaxInputs = 200
	// maxActions limits the plan items between two polls.
	maxActions = 100
	// overdueAfter is how long a due timer may wait before health reports it.
	overdueAfter = 30 * time.Second
)

// poller processes buffered inputs and operator actions. Every process runs one for each saga.
type poller struct {
	*Saga
	wake     chan struct{}
	failures map[store.ID]inputFailure
	guard    service.Guard[string]
	foreign  foreignSample

	mu         sync.Mutex
	status     store.Status
	unreadable int       // the number of instances with buffered inputs whose state this process cannot read
	err        error     // the error of the last poll
	since      time.Time // when polls last started failing or recovered
}

func (p *poller) wakeUp() {
	backoff.Wake(p.wake)
}

// run polls every Config.Poll, and when woken, until ctx ends.
func (p *poller) run(ctx context.Context) {
	for {
		more, err := p.poll(ctx)
		if ctx.Err() != nil {
			return
		}
		p.recordResult(err)
		if !more || err != nil {
			backoff.SleepOrWake(ctx, p.cfg.Poll, p.wake)
		}
	}
}

// recordResult stores the result of a poll for the health report, and logs when polling fails or recovers.
func (p *poller) recordResult(err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if (err == nil) != (p.err == nil) {
		p.since = time.Now()
		if err != nil {
			p.log.Warn("saga manager: polling failed", "error", err.Error())
		} else {
			p.log.Info("saga manager: polling recovered")
		}
	}
	p.err, p.unreadable = err, 0
	for _, f := range p.failures {
		if f.stateUnreadable {
			p.unreadable++
		}
	}
}

// poll does a limited amount of work and reports whether there may be more.
func (p *poller) poll(ctx context.Context) (more bool, err error) {
	limit := MaxInputs + len(p.failures) // failing instances must not hide the others
	status, err := p.Store.Poll(ctx, p.pool.Load().Background, slices.Collect(maps.Keys(p.machines)), limit, overdueAfter)
	if err != nil {
		return false, err
	}
	p.mu.Lock()
	p.status = status
	p.mu.Unlock()
	if len(status.Buffered) < limit { // the list is complete
		maps.DeleteFunc(p.failures, func(id store.ID, _ inputFailure) bool { return !slices.Contains(status.Buffered, id) })
	}
	var rejected error // the database rejected one instance's writes; the other instances continue
	for _, id := range status.Buffered {
		drained, err := p.drain(ctx, id)
		if tenancy.IsPaused(err) { // the inputs move with their tenant
			continue
		}
		if _, server := errors.AsType[*pgconn.PgError](err); err != nil && (!server || service.Aborted(err)) {
			return false, err
		}
		more, rejected = more || drained, cmp.Or(rejected, err)
	}
	rejected = errors.Join(rejected, p.reportMissing(ctx, status.Foreign))
	if len(status.Unblocked) > 0 {
		rejected = errors.Join(rejected, p.Store.EndHolds(ctx, p.pool.Load().Background, status.Unblocked))
		p.timers.Wake()
	}
	due := status.PlanDue
	for n := 0; due && err == nil && n < maxActions; n++ {
		due, err = p.executeNext(ctx, nil, nil)
	}
	return more || due, errors.Join(rejected, err)
}

// transact calls [txn.run] with a timeout of Config.Timeout. If a definition ignores the timeout, its connection is
// closed, and transact waits for it until ctx ends. After that, f may still be running, so the caller must not read the
// data that f writes.
func (p *poller) transact(ctx context.Context, t *txn, first *pgx.Batch, f txFunc) error {
	result := make(chan error, 1)
	err := p.guard.Call(ctx, p.name, p.cfg.Timeout, func(ctx context.Context) error {
		defer close(result)
		err := t.run(ctx, first, f)
		result <- err
		return err
	})
	if errors.Is(err, service.ErrAbandoned) {
		select {
		case late := <-result:
			return cmp.Or(late, err)
		case <-ctx.Done():
		}
	}
	return err
}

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
	if err := t.readOverdue(ctx, tx); err != nil {
		return -1, err
	}
	inputs := make([]input, len(stored))
	var candidates []store.Delivery
	for n := range inputs {
		in := &inputs[n]
		if in.Input, in.causation, err = stored[n].Decode(); err != nil {
			return n, reactionError{err}
		}
		if r := in.Reply; r != nil && r.State == flow.ReplyDone && r.ContentType == "" && t.awaitsResult(inst, in.Origin) {
			if err := t.Store.RecoverResult(ctx, tx, r); err != nil {
				return -1, err
			}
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
		end, err := t.noteInputs(ctx, stored)
		if err != nil {
			return err
		}
		defer end()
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

// awaitsResult reports whether a command of the instance is a call whose result changes the state.
func (sg *Saga) awaitsResult(inst *instance, o flow.Origin) bool {
	step, _ := flow.SplitItem(o.Step)
	return o.Direction == flow.Do && slices.ContainsFunc(sg.versions, func(v flow.Parts) bool {
		return v.Machine == inst.machine && slices.ContainsFunc(v.Calls, func(c flow.Call) bool { return c.Step == step && c.Result != nil })
	})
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
		if in.Earlier {
			return t.applyEarlier(ctx, inst, in)
		}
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

// ignoreUnread skips an event that the instance's version does not read. Such an event has the instance's key in another
// version, or was buffered by a process that lacked the version and could not tell.
func (t *txn) ignoreUnread(inst *instance, in input) error {
	if err := t.clearFailure(inst); err != nil {
		return err
	}
	if err := t.holdIgnored(inst, in); err != nil {
		return err
	}
	fx := flow.Effects{Ignored: 1}
	if !inst.Ended {
		fx.History = []flow.Entry{{Kind: "ignored", Text: fmt.Sprintf("%s has arrived, but version %d does not read it", in.Event.Type, inst.Header.Version)}}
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
	state, earlier := errors.Is(cause, flow.ErrState), errors.Is(cause, flow.ErrEarlier)
	if !p.policy.Exhausted(attempts) && !earlier && !errors.Is(cause, crash.ErrKilled) {
		p.failures[id] = inputFailure{attempts, time.Now().Add(p.policy.Delay(attempts, nil)), state}
		return nil
	}
	p.failures[id] = inputFailure{attempts, time.Now().Add(p.policy.Cap), state}
	t := p.newTxn()
	return p.transact(ctx, t, t.beginLocked(id), func(_ context.Context, _ pgx.Tx, b *pgx.Batch) error {
		if inst := t.instances[id]; inst != nil && inst.Buffered > 0 && inst.PausedAt == nil && !inst.inputFails() {
			changedSteps := !state && inst.machine != nil && t.mismatched(inst)
			t.setStuck(inst, flow.Cause{Code: flow.InputFailed, State: state, Steps: changedSteps, Earlier: earlier}.Failure(attempts, cause, t.Now))
			t.Store.Annotate(b, inst.Row, flow.Entry{Kind: "stuck", Text: inst.Header.Stuck.Text})
		}
		return nil
	})
}
