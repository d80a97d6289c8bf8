package runtime

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/flow"
	"github.com/daybook-go/daybook/internal/privacy/personal"
	"github.com/daybook-go/daybook/saga/internal/store"
)

// instance is a locked instance and its pending changes.
type instance struct {
	store.Row
	machine flow.Machine   // nil if this process lacks the instance's version
	state   *flow.Instance // decoded on first use

	changed   bool
	lastInput int // the batch index of the last input that changed it
	history   []flow.Entry
	timers    map[string]*pendingTimer // by name; a nil entry cancels the timer
	cancelAll bool
	buffer    []store.Input
}

// input is an event, reply, timer or action to be delivered to an instance.
type input struct {
	flow.Input
	index     int    // within the batch
	causation string // causation ID of the resulting commands

	// A reply's message and a timer's payload hold the trace context of their cause. Buffering drops both.
	message      *eventstore.RecordedEvent
	timerPayload []byte
	trace        map[string]string // trace context for the resulting commands and timers
}

// pendingTimer is a timer to set, with the trace context of the reaction that set it.
type pendingTimer struct {
	flow.Timer
	trace map[string]string
}

// restore decodes the state on first use.
func (sg *Saga) restore(inst *instance) error {
	if inst.state != nil {
		return nil
	}
	state := inst.Header
	if err := inst.checkOwner(inst.Data); err != nil {
		return err
	}
	if err := inst.machine.Restore(&state, inst.Data, inst.ContentType, inst.Progress); err != nil {
		return instanceError("restore ", state.Ref, err)
	}
	if delayed, ok := state.Data.(flow.DelayedCommand); ok {
		if err := inst.checkOwner(delayed.CommandData()); err != nil {
			return err
		}
	}
	if state.Doubt != nil && sg.cfg.StrictFields {
		return fmt.Errorf("saga: %w of %s: %w", flow.ErrState, state.Ref, state.Doubt)
	}
	if state.Doubt != nil && !sg.warnedOfField.Swap(true) {
		sg.log.Warn("saga: an unknown field of a stored state is treated as removed", "detail", state.Doubt)
	}
	inst.state = &state
	return nil
}

// ended reports whether the instance has ended, possibly in this transaction.
func (inst *instance) ended() bool {
	if inst.state != nil {
		return inst.state.State.Over()
	}
	return inst.Ended
}

// replacedTimer reports whether this transaction has cancelled or set the timer.
func (inst *instance) replacedTimer(timer string) bool {
	_, touched := inst.timers[timer]
	return touched || inst.cancelAll
}

// inputFails reports whether the instance is stuck at its first buffered input.
func (inst *instance) inputFails() bool { return inst.Header.Stuck.Cause.Code == flow.InputFailed }

// startRun creates the next run of a key.
func (t *txn) startRun(ctx context.Context, m flow.Machine, key string, in input) error {
	inst := &instance{machine: m, Row: store.Row{New: true, Began: in.Event.Position.Ordinal()}}
	run := t.Runs + 1
	if last := t.latest[key]; last != nil {
		run, inst.Position = max(run, last.Run+1), last.Position // no earlier run has seen an event after this position
	}
	inst.ID = store.ID{Key: key, Run: run}
	ref := flow.Ref{Saga: t.name, Key: key, Run: run}
	in.Now = t.Now
	ctx, span := t.startSpan(ctx, inst, &in)
	var fx flow.Effects
	err := t.safely(func() (err error) {
		inst.state, fx, err = m.Begin(ctx, t.sender, ref, in.Input)
		return err
	})
	defer span.End(&err)
	if err != nil {
		return instanceError("begin ", ref, err)
	}
	inst.state.Ref, inst.state.Version, inst.state.StartedBy, inst.state.Tenant = ref, m.Version(), in.StoredEvent().ID, in.Event.Metadata.Tenant
	inst.state.CorrelationID = cmp.Or(in.Event.Metadata.CorrelationID, in.StoredEvent().ID.String())
	if inst.state.StartedAt.IsZero() {
		inst.state.StartedAt = t.Now
	}
	inst.Header = *inst.state
	t.instances[inst.ID], t.latest[key] = inst, inst
	t.counts[Started]++
	t.record(inst, in, fx)
	t.describeSpan(span, inst, in, fx)
	return nil
}

// react applies an input, or buffers it if the instance cannot process it now.
func (t *txn) react(ctx context.Context, inst *instance, in input) error {
	if !t.mustBuffer(inst) {
		return t.apply(ctx, inst, in)
	}
	if in.Event = in.StoredEvent(); in.Event != nil && len(inst.buffer) > 0 && inst.lastInput == in.index {
		return nil // the whole event was buffered for an earlier part
	}
	encoded, err := store.EncodeInput(in.Input, in.causation)
	if err != nil {
		return fmt.Errorf("saga: buffer an input of %s: %w", inst.Header.Ref, err)
	}
	inst.buffer = append(inst.buffer, encoded)
	t.markChanged(inst, in.index)
	t.counts[Held]++
	return nil
}

// mustBuffer reports whether the instance cannot process inputs now.
func (t *txn) mustBuffer(inst *instance) bool {
	return inst.machine == nil || inst.PausedAt != nil || inst.Buffered > 0 || t.mismatched(inst)
}

// mismatched reports whether the instance's definition was changed without a new version, or cannot read the instance's
// state. Its inputs are then buffered until the poller of a process with a matching definition retries them. An
// instance that has reacted in this transaction is not mismatched.
func (t *txn) mismatched(inst *instance) bool {
	if inst.changed {
		return len(inst.buffer) > 0
	}
	if err := t.safely(func() error { return t.restore(inst) }); err != nil {
		return errors.Is(err, flow.ErrState) && !errors.Is(err, personal.ErrUnavailable)
	}
	m, ok := inst.machine.(interface{ Mismatch(*flow.Instance) error })
	return ok && m.Mismatch(inst.state) != nil
}

// apply runs the reaction to an input.
func (t *txn) apply(ctx context.Context, inst *instance, in input) error {
	in.Now = t.Now
	ctx, span := t.startSpan(ctx, inst, &in)
	var fx flow.Effects
	err := t.safely(func() (err error) {
		if err = t.restore(inst); err != nil {
			return err
		}
		if inst.state.Stuck.Reason == flow.HandlerMissing {
			inst.state.Stuck = flow.Stuck{}
		}
		fx, err = inst.machine.React(ctx, t.sender, inst.state, in.Input)
		return err
	})
	defer span.End(&err)
	if err != nil {
		return instanceError("", inst.Header.Ref, err)
	}
	t.record(inst, in, fx)
	t.describeSpan(span, inst, in, fx)
	return nil
}

// record adds the effects of a reaction to the transaction.
func (t *txn) record(inst *instance, in input, fx flow.Effects) {
	t.warnOfCopies(in.Payload, inst.state.Data, fx.Commands)
	t.counts[Reactions]++
	t.counts[Ignored] += int64(fx.Ignored)
	if e := in.StoredEvent(); e != nil {
		for n := range fx.History {
			if fx.History[n].Event == in.Event.ID {
				fx.History[n].Event = e.ID
			}
		}
		inst.Position = max(inst.Position, e.Position.Ordinal())
		fx.History = withEvent(fx.History, e, inst.Ended)
	}
	if inst.Ended && inst.state.State.Over() && len(fx.History)+len(fx.Commands)+len(fx.Timers)+len(fx.Closed) == 0 {
		return
	}
	t.markChanged(inst, in.index)
	inst.history = append(inst.history, fx.History...)
	for _, c := range fx.Commands {
		meta := eventstore.Metadata{
			Tenant: inst.Header.Tenant, CorrelationID: inst.Header.CorrelationID, CausationID: in.causation, Actor: actorOf(t.name), Headers: in.trace,
		}
		if meta.CausationID == "" {
			if meta.CausationID = inst.Header.StartedBy.String(); c.Undoes != uuid.Nil {
				meta.CausationID = c.Undoes.String()
			}
		}
		t.sends = append(t.sends, store.Command{Command: c, From: inst.ID, Metadata: meta})
	}
	for _, id := range fx.Closed {
		t.changes.Close(id)
	}
	if inst.timers == nil && len(fx.Timers)+len(fx.Cancel) > 0 {
		inst.timers = map[string]*pendingTimer{}
	}
	if fx.CancelAll {
		inst.cancelAll = true
		clear(inst.timers)
	}
	for _, name := range fx.Cancel {
		inst.timers[name] = nil
	}
	for _, timer := range fx.Timers {
		inst.timers[timer.Name] = &pendingTimer{timer, in.trace}
	}
}

// withEvent returns history entries of which one names e, so that a duplicate of e can be detected. An event that is
// ignored after the instance has ended leaves no entry.
func withEvent(entries []flow.Entry, e *eventstore.RecordedEvent, ended bool) []flow.Entry {
	if slices.ContainsFunc(entries, func(entry flow.Entry) bool { return entry.Event == e.ID }) {
		return entries
	}
	if len(entries) > 0 {
		entries[0].Event, entries[0].Position = e.ID, e.Position
		return entries
	}
	if ended {
		return nil
	}
	return []flow.Entry{{Kind: "ignored", Text: e.Type, Event: e.ID, Position: e.Position}}
}

func (t *txn) markChanged(inst *instance, index int) {
	if !inst.changed {
		inst.changed = true
		t.changed = append(t.changed, inst)
	}
	inst.lastInput = index
}

func actorOf(saga string) string { return "saga:" + saga }
