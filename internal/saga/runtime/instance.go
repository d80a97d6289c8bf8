package runtime

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/app/instrument"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/privacy/personal"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/saga/store"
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
	if err := restoreSalt(&state); err != nil {
		return instanceError("restore ", state.Ref, err)
	}
	if delayed, ok := state.Data.(flow.DelayedCommand); ok {
		if err := inst.checkOwner(delayed.CommandData()); err != nil {
			return err
		}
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

// freesKey reports whether the next start event begins a new run. That is so after the end, even if the run was reopened.
func (inst *instance) freesKey() bool {
	return inst.Ended || inst.Header.Reopened || inst.state != nil && inst.state.HasEnded()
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
	salt, err := t.saltOf(ctx, in.StoredEvent().ID)
	if err != nil {
		return err
	}
	ref := flow.Ref{Saga: t.name, Key: key, Run: run, Salt: salt}
	in.Now = t.Now
	tenant := t.tenantOf(in.Event.Metadata.Tenant)
	ctx, span := t.startSpan(tenancy.AsWorker(ctx, tenant), inst, &in)
	var fx flow.Effects
	err = t.safely(func() (err error) {
		inst.state, fx, err = m.Begin(ctx, t.sender, ref, in.Input)
		return err
	})
	defer span.End(&err)
	if err != nil {
		return instanceError("begin ", ref, err)
	}
	inst.state.KeyTenant = tenant
	keepSalt(inst.state)
	inst.Header = *inst.state
	t.instances[inst.ID], t.latest[key] = inst, inst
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
	return inst.machine.Mismatch(inst.state) != nil
}

// apply runs the reaction to an input.
func (t *txn) apply(ctx context.Context, inst *instance, in input) error {
	in.Now = t.Now
	ctx, span := t.startSpan(tenancy.AsWorker(ctx, inst.Header.KeyTenant), inst, &in)
	var fx flow.Effects
	err := t.safely(func() (err error) {
		if err = t.restore(inst); err != nil {
			return err
		}
		if inst.state.Stuck.Reason == flow.HandlerMissing {
			inst.state.Stuck = flow.Stuck{}
		}
		if r := in.Reply; r != nil && r.State == flow.ReplyFailed && r.Code == flow.CodeReturned {
			fx = inst.sendAgain(in.Input)
			return nil
		}
		before := inst.stepsBefore(in)
		fx, err = inst.machine.React(ctx, t.sender, inst.state, in.Input)
		if err == nil {
			inst.keepFailures(in, before, fx)
		}
		if err == nil && fx.Ignored > 0 && in.Event != nil {
			err = t.holdIgnored(inst, in)
		}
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
	source := in.Payload
	if source == nil {
		source = fx.Result
	}
	t.warnOfCopies(source, inst.state.Data, fx.Commands)
	t.results = append(t.results, fx.Ended...)
	for _, stray := range fx.Strays {
		t.drops = append(t.drops, drop{t.dropKind(flow.AnswerStray, stray.Type), inst.Key, stray.Event})
	}
	if fx.Unmatched != "" {
		t.counts[Unmatched]++
	}
	if e := in.StoredEvent(); e != nil {
		for n := range fx.History {
			if fx.History[n].Event == in.Event.ID {
				fx.History[n].Event = e.ID
			}
		}
		inst.Position = max(inst.Position, e.Position.Ordinal())
		fx.History = withEvent(fx.History, e, inst.Ended)
	}
	if inst.Ended && inst.state.State.Over() && len(fx.History)+len(fx.Commands)+len(fx.Timers)+len(fx.Closed) == 0 && !in.reportsFailures() {
		return
	}
	t.markChanged(inst, in.index)
	inst.history = append(inst.history, fx.History...)
	for _, c := range fx.Withdrawn {
		// A command of this transaction is stored as closed, so it never waits.
		if !slices.ContainsFunc(t.sends, func(sent store.Command) bool { return sent.ID == c.ID }) {
			fx.Commands = append(fx.Commands, c)
		}
	}
	for _, c := range fx.Commands {
		if c.Again && c.Direction == flow.Undo {
			c.UndoIf = inst.state.ConditionOf(c)
		}
		meta := eventstore.Metadata{
			Tenant: inst.Header.Tenant, CorrelationID: inst.Header.CorrelationID, CausationID: in.causation, Actor: actorOf(t.name), Headers: in.trace,
		}
		if meta.CausationID == "" {
			if meta.CausationID = inst.Header.StartedBy.String(); c.Undoes != uuid.Nil {
				meta.CausationID = c.Undoes.String()
			}
		}
		t.sends = append(t.sends, store.Command{Command: c, From: inst.ID, Metadata: meta, PartitionKey: tenancy.Key(inst.Header.KeyTenant, c.Target)})
	}
	for _, id := range fx.Closed {
		t.closed[id] = true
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

// startSpan starts the span of a reaction, and stores its trace context in the input.
func (t *txn) startSpan(ctx context.Context, inst *instance, in *input) (context.Context, instrument.Span) {
	hooks := instrument.From(ctx)
	if !hooks.Tracing() {
		return ctx, instrument.Span{}
	}
	op := instrument.Op{Name: "daybook.saga " + t.name, Cause: &instrument.Cause{}}
	var trigger slog.Attr
	switch {
	case in.Event != nil:
		op.Cause, trigger = hooks.CauseOf(in.StoredEvent()), slog.String("daybook.event.type", in.Event.Type)
	case in.Reply != nil:
		trigger = slog.String("daybook.saga.reply", string(in.Reply.State))
		if in.message != nil {
			op.Cause = hooks.CauseOf(in.message)
		}
	case in.Action != nil:
		trigger = slog.String("daybook.saga.action", in.Action.Name)
	default:
		op.Name, op.Kind, trigger = "daybook.timer "+t.name, instrument.Consumer, slog.String("daybook.timer.name", in.Timer)
		op.Cause.Headers, _ = protocol.DecodeHeaders(in.timerPayload) // unreadable headers start a new trace
		op.Cause.Age = t.Now.Sub(inst.Header.StartedAt)               // with the timer's own age, a periodic timer would extend its trace forever
	}
	ctx, span := hooks.Tracer.Start(ctx, op)
	if span.Recording() {
		span.Set(slog.String("daybook.saga.type", t.name), slog.String("daybook.saga.key", inst.Key), trigger)
	}
	in.trace = hooks.Headers(ctx)
	return ctx, span
}

// describeSpan adds the result of a reaction to its span. The span's step is that of the first command sent, or else
// the step that was answered.
func (t *txn) describeSpan(span instrument.Span, inst *instance, in input, fx flow.Effects) {
	if !span.Recording() {
		return
	}
	span.Set(slog.String("daybook.saga.state", string(inst.state.State)), slog.String("daybook.saga.stuck.reason", inst.state.Stuck.Reason),
		slog.String("messaging.message.conversation_id", inst.Header.CorrelationID))
	step, direction := in.Origin.Step, in.Origin.Direction
	if len(fx.Commands) > 0 {
		step, direction = fx.Commands[0].Step, fx.Commands[0].Direction
	}
	if step == "" {
		return
	}
	label := "forward"
	if direction == flow.Undo {
		label = "compensation"
	}
	step, _ = flow.SplitItem(step) // tracing backends group spans by name and step, and the keys of items are unbounded
	span.Set(slog.String("daybook.saga.step", step), slog.String("daybook.saga.direction", label))
	if len(fx.Commands) > 0 && in.Timer == "" {
		span.Rename("daybook.saga " + t.name + "." + step)
	}
}
