package saga

import (
	"context"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/saga/flow"
)

// AfterOption is an option of [After]. Create one with [KeyedBy], [KeepFirst], [HoldSecond], [CountFrom] or [Spread].
type AfterOption struct {
	spread time.Duration
	key    *untypedKey
	from   *eventTime
	second secondStart
}

// eventTime holds the argument of [CountFrom], without its type parameter.
type eventTime struct {
	event reflect.Type
	of    eventReader[time.Time]
}

// afterEventTime describes a delay with [CountFrom] in diagrams and outlines.
const afterEventTime = "after a time in the event"

// CountFrom counts the delay from a time in the start event, such as the expiry of a hold:
//
//	saga.After("expire-hold", 0, events, release, captured,
//		saga.CountFrom(func(e saga.Event[HoldPlaced]) time.Time { return e.Payload.ExpiresAt }))
//
// The delay may then be zero, or negative for a reminder before that time. The function must be pure. If the delay has
// already passed, the command is sent at once. The zero time fails the reaction, so the event becomes a dead letter: return
// [Never] for a command that is not to be sent. The time is read once, when the instance starts.
func CountFrom[E any](at func(Event[E]) time.Time) AfterOption {
	return AfterOption{from: &eventTime{event: reflect.TypeFor[E](), of: readEvent(at)}}
}

// KeyedBy gives each delayed command the key of its start event, so that several can wait for one target, such as the
// releases of an account's holds. The keys of [Unless] then return that key instead of the target. It must be unique
// across all targets. An event starts no instance if its key is empty, or if its target and command both are.
func KeyedBy[E any](key Key[E]) AfterOption { return AfterOption{key: new(key.key())} }

// Spread adds jitter of up to window to the delay, so that a burst of events does not cause a burst of commands. The
// jitter is a hash of the instance key: it is uniform over the window, and always the same for one run. A zero window
// adds none.
func Spread(window time.Duration) AfterOption { return AfterOption{spread: window} }

// Unless lists the events that cancel a delayed command. See [After].
func Unless(keys ...AnyKey) Cancel { return Cancel{keys: keys} }

// Cancel is the set of events that cancel a delayed command. Create one with [Unless]. The zero value is empty.
type Cancel struct{ keys []AnyKey }

// After defines a delayed command. It is sent d after an event, unless another event cancels it first:
//
//	var CancelUnpaid = saga.After("cancel-unpaid", 15*time.Minute, events,
//		saga.When(func(e saga.Event[OrderPlaced]) (string, CancelOrder) { return e.Stream.ID, CancelOrder{"not paid"} }),
//		saga.Unless(payment))
//
// The delay counts from the time the event was recorded, by the store's clock, unless you pass [CountFrom].
// The instance key is the command's target, unless you pass [KeyedBy].
//
// Until the command has been executed, a further start event for that key is held for an operator, unless you pass
// [KeepFirst]. One that follows the command's own event starts a new run, even if the saga has yet to receive the result.
// A command that has neither a target nor a key is held too. To skip an event, return no target and the zero command.
//
// A command that its handler refuses ends the instance normally. A command that fails is retried indefinitely, with a
// backoff of up to 60 s. An error that is marked with bus.Permanent makes the instance stuck instead.
//
// A delayed command has no versions. If you add an event type to it, deploy the change to every process before any
// event of that type is appended.
func After(name string, d time.Duration, events *eventstore.Catalog, when Trigger, unless Cancel, options ...AfterOption) Definition {
	c := &validator{saga: name, version: 1, catalog: events}
	var spread time.Duration
	var from *eventTime
	start := startPlan{source: flow.KeyFromTarget}
	for _, o := range options {
		switch {
		case o.key != nil:
			start.source, start.key = flow.KeyFromFunction, o.key
		case o.second != 0 && start.second != 0 && o.second != start.second:
			c.addError("", "pass only one of them", "KeepFirst and HoldSecond contradict each other")
		case o.second != 0:
			start.second = o.second
		case o.from != nil:
			from = o.from
		default:
			spread = o.spread
		}
	}
	c.checkCommon()
	c.checkTrigger("when", when)
	switch {
	case when.multiple:
		c.addError("", "use When", "a delayed command is one command, but WhenEach sends any number")
	case when.refusals == holdRefusals:
		c.addError("", "remove HoldRefusals, or use a Process", "the refusal of a delayed command is normal, because a cancelling event can come too late")
	case from == nil && d <= 0:
		c.addError("", "use a positive duration, or NewReactor", "the delay %v is not positive", d)
	case from == nil:
	case from.of == nil:
		c.addError("", "pass a function", "CountFrom has no function")
	case when.event != nil && from.event != when.event:
		c.addError("", "use a function of the event of When", "CountFrom takes a %s, but the start event is %s", from.event, when.event)
	}
	checkDuration(c, "", "Spread", spread)
	c.checkKey("", "KeyedBy", when.event, start.key)
	if start.key != nil && when.event != nil && start.key.event != when.event {
		c.addError("", "use a key of the event of When", "KeyedBy has a key of %s, but the start event is %s", start.key.event, when.event)
	}
	m := &afterMachine{baseMachine: newBaseMachine[delayed](name, 1, "after", events, Start[delayed]{}), delay: d, from: from, spread: spread, when: when}
	m.state = stateChain[delayed](c, nil)
	if eventType, ok := m.typeName(when.event); ok {
		m.starts[eventType] = start
	}
	for _, k := range unless.keys {
		if k == nil {
			c.addError("", "create it with KeyOf", "Unless has a nil key")
			continue
		}
		key := k.key()
		if !c.checkEvent("", "Unless", key.event) {
			continue
		}
		c.checkKey("", "Unless", key.event, &key)
		eventType, _ := m.typeName(key.event)
		if key.event == when.event {
			c.addError("", "use two different event types", "%s both starts and cancels the delayed command", key.event)
		}
		m.keys[eventType] = append(m.keys[eventType], key)
	}
	m.collectTypes()
	return c.definition(flow.Parts{Machine: m, StartTypes: slices.Collect(maps.Keys(m.starts))}, m.diagram)
}

const (
	dueTimer = "due"
	sendStep = "send" // the only step of a delayed command
)

// afterMachine executes a delayed command. It builds the command when the instance starts, and stores it as the state.
type afterMachine struct {
	baseMachine
	delay  time.Duration
	from   *eventTime // or nil
	spread time.Duration
	when   Trigger
}

// delayed is the state of a delayed command. It is stored, so its field names must not change.
type delayed struct {
	To, Name, Type, Target, ContentType string
	Data                                []byte
}

func (d delayed) CommandData() []byte { return d.Data }

func (d delayed) WithCommandData(data []byte) flow.DelayedCommand {
	d.Data = data
	return d
}

func (m *afterMachine) buildCommand(e *eventstore.RecordedEvent, payload any) (to string, command any, err error) {
	err = m.when.build(payload, e, func(t string, c any) { to, command = t, c })
	return to, command, err
}

func (m *afterMachine) Starts(e *eventstore.RecordedEvent, payload any) (string, bool, error) {
	if m.starts[e.Type].source != flow.KeyFromTarget {
		key, starts, err := m.baseMachine.Starts(e, payload)
		if !starts || err != nil {
			return "", false, err
		}
		to, command, err := m.buildCommand(e, payload)
		return key, to != "" || !isZeroCommand(command), err
	}
	to, _, err := m.buildCommand(e, payload)
	if err != nil || to == "" {
		return "", false, err
	}
	return to, true, flow.CheckKey(to)
}

// LacksTarget implements [flow.TargetChecker].
func (m *afterMachine) LacksTarget(e *eventstore.RecordedEvent, payload any) bool {
	if m.starts[e.Type].source != flow.KeyFromTarget {
		return false
	}
	to, command, err := m.buildCommand(e, payload)
	return err == nil && to == "" && !isZeroCommand(command)
}

// isZeroCommand reports whether a trigger that returns no target with this command skips its event on purpose.
func isZeroCommand(command any) bool { return command == nil || reflect.ValueOf(command).IsZero() }

// prepare builds and encodes the command for a start event.
func (m *afterMachine) prepare(ctx context.Context, prep flow.Preparer, ref flow.Ref, in flow.Input) (delayed, error) {
	to, payload, err := m.buildCommand(in.Event, in.Payload)
	if err != nil {
		return delayed{}, err
	}
	c, err := prep.Prepare(ctx, to, payload)
	if err != nil {
		return delayed{}, fmt.Errorf("saga: %s: prepare %T: %w", ref, payload, err)
	}
	return delayed{To: to, Name: payloadName(payload), Type: c.Type, Target: c.Target, ContentType: c.ContentType, Data: c.Data}, nil
}

func (m *afterMachine) Begin(ctx context.Context, prep flow.Preparer, ref flow.Ref, in flow.Input) (*flow.Instance, flow.Effects, error) {
	d, err := m.prepare(ctx, prep, ref, in)
	if err != nil {
		return nil, flow.Effects{}, err
	}
	i := newInstance(m.version, ref, in, d)
	r := newRecorder(ctx, prep, i, in)
	r.note("started", "", in.Event.Type)
	timer := flow.Timer{
		Name: dueTimer, After: m.delay, From: flow.Instant(in.Event.RecordedAt), Spread: m.spread,
		Description: "sends " + describeCommand(d.Name, d.To),
	}
	if m.from != nil {
		due, err := m.dueAt(ref, in)
		if err != nil {
			return nil, flow.Effects{}, err
		}
		timer.After, timer.From = 0, due
	}
	r.setTimer(timer)
	return i, r.fx, nil
}

// dueAt returns when the command of a start event is due by [CountFrom]. That is never before the event, so that the timer
// waits for a cancelling event that was recorded with it.
func (m *afterMachine) dueAt(ref flow.Ref, in flow.Input) (time.Time, error) {
	from, err := m.from.of(in.Payload, in.Event)
	if err == nil && isZeroTime(from) {
		err = zeroTimeError(ref, "CountFrom")
	}
	due := from.Add(m.delay)
	if due.Before(in.Event.RecordedAt) {
		due = in.Event.RecordedAt
	}
	return flow.Instant(due), err
}

func (m *afterMachine) React(ctx context.Context, prep flow.Preparer, i *flow.Instance, in flow.Input) (flow.Effects, error) {
	r := newRecorder(ctx, prep, i, in)
	s := i.Step(sendStep)
	switch {
	case in.Action != nil:
		if err := m.onAction(r, s); err != nil {
			return flow.Effects{}, err
		}
	case i.State.Over():
		r.fx.Ignored++
	case in.Event != nil && len(m.keys[in.Event.Type]) > 0 && s == nil:
		m.end(r, "not sent: "+in.Event.Type)
	case in.Event != nil && len(m.keys[in.Event.Type]) == 0:
		r.ignore("", flow.RunningPrefix+in.Event.Type)
	case in.Event != nil:
		r.ignore("", "late or duplicate event: "+in.Event.Type)
	case in.Reply != nil:
		m.onReply(r, s)
	case in.Timer == dueTimer && s == nil, in.Timer == sendStep+flow.RetryTimer && s != nil && s.State == flow.RetryLater:
		m.send(r)
	default:
		r.fx.Ignored++
	}
	r.updateStuck()
	return r.fx, nil
}

func (m *afterMachine) send(r *recorder) {
	if r.i.Step(sendStep) == nil {
		r.i.Steps = append(r.i.Steps, flow.Step{Name: sendStep, BeganAt: r.now})
	}
	s := r.i.Step(sendStep)
	r.cancelTimers(dueTimer, sendStep+flow.RetryTimer)
	if s.KeyIntent > 0 { // the command has failed, and its handler may have passed its ID to a provider
		r.rerun(s, flow.Do, flow.Retry{})
		return
	}
	d := r.i.Data.(delayed)
	s.Intent++
	s.State, s.SentAt, s.Sent = flow.Waiting, r.now, describeCommand(d.Name, d.To)
	r.fx.Commands = append(r.fx.Commands, flow.Command{
		ID: flow.CommandID(r.i.Ref, sendStep, flow.Do, s.Intent), Step: sendStep, Direction: flow.Do, Intent: s.Intent,
		Type: d.Type, Target: d.Target, ContentType: d.ContentType, Data: d.Data,
	})
	r.note("sent", sendStep, s.Sent)
}

func (m *afterMachine) onReply(r *recorder, s *flow.Step) {
	if s == nil || s.State != flow.Waiting || r.in.Origin.Intent != s.Intent {
		r.fx.Ignored++
		return
	}
	text := replyText(r.in.Reply)
	switch r.in.Reply.State {
	case flow.ReplyDone:
		r.endByReply(text)
		s.State, s.Carried, s.EndedAt = flow.Done, true, r.now
		m.end(r, flow.ExecutedText)
	case flow.ReplyRefused:
		r.endByReply(text)
		s.State, s.Text, s.EndedAt = flow.Refused, text, r.now
		r.note("refused", sendStep, text)
		m.end(r, "the handler refused the command")
	default:
		r.retryIndefinitely(s, flow.Do, text, "sends "+s.Sent+" again")
	}
}

func (m *afterMachine) end(r *recorder, text string) {
	r.i.State = flow.Completed
	r.cancelAllTimers()
	r.clearStuck(sendStep)
	if s := r.i.Step(sendStep); s != nil {
		r.closeDo(sendStep, s.Intent)
	}
	r.note(string(flow.Completed), "", text)
}

func (m *afterMachine) onAction(r *recorder, s *flow.Step) error {
	if r.i.State.Over() {
		return r.actionError("", "the instance has ended", "no action is needed")
	}
	switch a := r.in.Action; {
	case a.Name == flow.ActionCancel && s == nil:
		r.noteAction("", "the command will not be sent")
		m.end(r, "cancelled")
	case a.Name == flow.ActionRetry && s != nil && s.State == flow.Waiting:
		r.noteAction(sendStep, "resending the command")
		r.clearStuck(sendStep)
		r.resend(s, flow.Do, flow.Retry{})
	case a.Name == flow.ActionRetry:
		r.noteAction(sendStep, "sending the command now")
		r.clearStuck(sendStep)
		m.send(r)
	case a.Name == flow.ActionAnswer && s != nil && a.Event == nil:
		s.State, s.Marked, s.EndedAt = flow.Done, true, r.now
		r.noteAction(sendStep, "marked as executed")
		m.end(r, "by hand")
	default:
		return r.actionError(a.Step, "the action does not apply in the current state",
			"use retry to send the command now, cancel before it is sent, or answer after it is sent")
	}
	return nil
}

func (m *afterMachine) Awaits(i *flow.Instance) string {
	d, _ := i.Data.(delayed)
	command := describeCommand(d.Name, d.To)
	s := i.Step(sendStep)
	switch {
	case i.State.Over():
		return ""
	case s == nil:
		return "the time to send " + command
	case s.State == flow.RetryLater:
		return "the next attempt to send " + command
	case s.State == flow.Refused:
		return "an operator to decide about " + command
	}
	return command + " to be executed"
}

func (*afterMachine) Cancellable(i *flow.Instance) bool { return i.Step(sendStep) == nil }
