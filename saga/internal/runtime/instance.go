package runtime

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/flow"
	"github.com/daybook-go/daybook/internal/privacy/personal"
	"github.com/daybook-go/daybook/saga/internal/store"
)

// instance is a locked instance and its pending changes.
type instance struct {
	store.Row
	machine flow.Machine   // nil: this process lacks its version
	state   *flow.Instance // restored on first use

	changed   bool
	last      int // index of the input that changed it last
	history   []flow.Entry
	timers    map[string]*pendingTimer // a nil timer is cancelled
	cancelAll bool
	buffer    []store.Input
}

// input is an event, reply, timer or action on its way to an instance.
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
func (sg *Saga) restore(in *instance) error {
	if in.state != nil {
		return nil
	}
	state := in.Header
	if err := in.checkOwner(in.Data); err != nil {
		return err
	}
	if err := in.machine.Restore(&state, in.Data, in.ContentType, in.Progress); err != nil {
		return instanceError("restore ", state.Ref, err)
	}
	if delayed, ok := state.Data.(flow.DelayedCommand); ok {
		if err := in.checkOwner(delayed.CommandData()); err != nil {
			return err
		}
	}
	if state.Doubt != nil && sg.cfg.StrictFields {
		return fmt.Errorf("saga: %w of %s: %w", flow.ErrState, state.Ref, state.Doubt)
	}
	if state.Doubt != nil && !sg.warnedOfField.Swap(true) {
		sg.log.Warn("saga: an unknown field of a stored state is treated as removed", "detail", state.Doubt)
	}
	in.state = &state
	return nil
}

// ended includes an end in this transaction.
func (in *instance) ended() bool {
	if in.state != nil {
		return in.state.State.Over()
	}
	return in.Ended
}

// replacedTimer reports whether this transaction has cancelled or set the timer.
func (in *instance) replacedTimer(timer string) bool {
	_, touched := in.timers[timer]
	return touched || in.cancelAll
}

// inputFails reports whether the instance is stuck at its first buffered input.
func (in *instance) inputFails() bool { return in.Header.Stuck.Cause.Code == flow.InputFailed }

// startRun creates the next run of a key.
func (t *txn) startRun(ctx context.Context, m flow.Machine, key string, s input) error {
	in := &instance{machine: m, Row: store.Row{New: true, Began: s.Event.Position.Ordinal()}}
	run := t.Runs + 1
	if last := t.latest[key]; last != nil {
		run, in.Position = max(run, last.Run+1), last.Position // no run has seen a later event
	}
	in.ID = store.ID{Key: key, Run: run}
	ref := flow.Ref{Saga: t.name, Key: key, Run: run}
	s.Now = t.Now
	ctx, span := t.startSpan(ctx, in, &s)
	var fx flow.Effects
	err := t.safely(func() (err error) {
		in.state, fx, err = m.Begin(ctx, t.sender, ref, s.Input)
		return err
	})
	defer span.End(&err)
	if err != nil {
		return instanceError("begin ", ref, err)
	}
	in.state.Ref, in.state.Version, in.state.StartedBy, in.state.Tenant = ref, m.Version(), s.StoredEvent().ID, s.Event.Metadata.Tenant
	in.state.CorrelationID = cmp.Or(s.Event.Metadata.CorrelationID, s.StoredEvent().ID.String())
	if in.state.StartedAt.IsZero() {
		in.state.StartedAt = t.Now
	}
	in.Header = *in.state
	t.instances[in.ID], t.latest[key] = in, in
	t.counts[Started]++
	t.record(in, s, fx)
	t.describeSpan(span, in, s, fx)
	return nil
}

// react applies an input, or buffers it if the instance cannot process it now.
func (t *txn) react(ctx context.Context, in *instance, s input) error {
	if !t.buffers(in) {
		return t.apply(ctx, in, s)
	}
	if s.Event = s.StoredEvent(); s.Event != nil && len(in.buffer) > 0 && in.last == s.index {
		return nil // the whole event was buffered for an earlier part
	}
	encoded, err := store.EncodeInput(s.Input, s.causation)
	if err != nil {
		return fmt.Errorf("saga: buffer an input of %s: %w", in.Header.Ref, err)
	}
	in.buffer = append(in.buffer, encoded)
	t.markChanged(in, s.index)
	t.counts[Held]++
	return nil
}

func (t *txn) buffers(in *instance) bool {
	return in.machine == nil || in.PausedAt != nil || in.Buffered > 0 || t.mismatched(in)
}

// mismatched reports a definition that was changed under the instance's version, or cannot read its state. The inputs
// are then buffered until the poller of a process with a matching definition retries them.
// An instance that has reacted in this transaction is not mismatched.
func (t *txn) mismatched(in *instance) bool {
	if in.changed {
		return len(in.buffer) > 0
	}
	if err := t.safely(func() error { return t.restore(in) }); err != nil {
		return errors.Is(err, flow.ErrState) && !errors.Is(err, personal.ErrUnavailable)
	}
	m, ok := in.machine.(interface{ Mismatch(*flow.Instance) error })
	return ok && m.Mismatch(in.state) != nil
}

// apply runs the reaction to an input.
func (t *txn) apply(ctx context.Context, in *instance, s input) error {
	s.Now = t.Now
	ctx, span := t.startSpan(ctx, in, &s)
	var fx flow.Effects
	err := t.safely(func() (err error) {
		if err = t.restore(in); err != nil {
			return err
		}
		if in.state.Stuck.Reason == flow.HandlerMissing {
			in.state.Stuck = flow.Stuck{}
		}
		fx, err = in.machine.React(ctx, t.sender, in.state, s.Input)
		return err
	})
	defer span.End(&err)
	if err != nil {
		return instanceError("", in.Header.Ref, err)
	}
	t.record(in, s, fx)
	t.describeSpan(span, in, s, fx)
	return nil
}

// record adds the effects of a reaction to the transaction.
func (t *txn) record(in *instance, s input, fx flow.Effects) {
	t.warnOfCopies(s.Payload, in.state.Data, fx.Commands)
	t.counts[Reactions]++
	t.counts[Ignored] += int64(fx.Ignored)
	if e := s.StoredEvent(); e != nil {
		for n := range fx.History {
			if fx.History[n].Event == s.Event.ID {
				fx.History[n].Event = e.ID
			}
		}
		in.Position = max(in.Position, e.Position.Ordinal())
		fx.History = withEvent(fx.History, e, in.Ended)
	}
	if in.Ended && in.state.State.Over() && len(fx.History)+len(fx.Commands)+len(fx.Timers)+len(fx.Closed) == 0 {
		return
	}
	t.markChanged(in, s.index)
	in.history = append(in.history, fx.History...)
	for _, c := range fx.Commands {
		meta := eventstore.Metadata{
			Tenant: in.Header.Tenant, CorrelationID: in.Header.CorrelationID, CausationID: s.causation, Actor: actorOf(t.name), Headers: s.trace,
		}
		if meta.CausationID == "" {
			if meta.CausationID = in.Header.StartedBy.String(); c.Undoes != uuid.Nil {
				meta.CausationID = c.Undoes.String()
			}
		}
		t.sends = append(t.sends, store.Command{Command: c, From: in.ID, Metadata: meta})
	}
	for _, id := range fx.Closed {
		t.changes.Close(id)
	}
	if in.timers == nil && len(fx.Timers)+len(fx.Cancel) > 0 {
		in.timers = map[string]*pendingTimer{}
	}
	if fx.CancelAll {
		in.cancelAll = true
		clear(in.timers)
	}
	for _, name := range fx.Cancel {
		in.timers[name] = nil
	}
	for _, timer := range fx.Timers {
		in.timers[timer.Name] = &pendingTimer{timer, s.trace}
	}
}

// withEvent makes sure that the history names e, so that a duplicate is detected. Events ignored after the end leave no entry.
func withEvent(entries []flow.Entry, e *eventstore.RecordedEvent, over bool) []flow.Entry {
	for _, entry := range entries {
		if entry.Event == e.ID {
			return entries
		}
	}
	if len(entries) > 0 {
		entries[0].Event, entries[0].Position = e.ID, e.Position
		return entries
	}
	if over {
		return nil
	}
	return []flow.Entry{{Kind: "ignored", Text: e.Type, Event: e.ID, Position: e.Position}}
}

func (t *txn) markChanged(in *instance, index int) {
	if !in.changed {
		in.changed = true
		t.changed = append(t.changed, in)
	}
	in.last = index
}

// actorOf is the actor of a saga's commands.
func actorOf(saga string) string { return "saga:" + saga }
