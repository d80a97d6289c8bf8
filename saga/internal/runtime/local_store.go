package runtime

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/flow"
	"github.com/daybook-go/daybook/internal/worker/staging"
	"github.com/daybook-go/daybook/saga/internal/store"
)

// maxAppends limits how often one transaction tries to append the events of its local steps.
const maxAppends = 3

// storeSteps appends the events of the decided steps and applies them to their instances. If some steps turn out to be
// invalid, it takes the append back and repeats it without them. It returns the steps that it has stored.
func (t *txn) storeSteps(ctx context.Context, tx pgx.Tx, b *pgx.Batch, steps []*localStep, after int64) ([]*localStep, error) {
	for n := 0; n < maxAppends && len(steps) > 0; n++ {
		a := &stepAppend{t: t, steps: steps, applied: t.fork(), invalid: map[*localStep]bool{}}
		if err := a.run(ctx, tx, after); err != nil {
			t.log.Debug("saga: local steps are deferred to the dispatcher", "reason", err.Error())
			steps = nil
		} else if len(a.invalid) == 0 {
			b.Queue("RELEASE SAVEPOINT local_steps") // updating a locked instance in a subtransaction would create a multixact
			a.adopt()
			return steps, nil
		}
		if _, err := tx.Exec(ctx, "ROLLBACK TO SAVEPOINT local_steps; RELEASE SAVEPOINT local_steps"); err != nil {
			return nil, fmt.Errorf("saga: take back the local steps of %q: %w", t.name, err)
		}
		steps = withoutDependents(steps, a.invalid)
	}
	return nil, nil
}

// withoutDependents removes the invalid steps, and the later steps of their instances, targets and streams.
func withoutDependents(steps []*localStep, invalid map[*localStep]bool) []*localStep {
	instances, targets, streams := map[store.ID]bool{}, map[string]bool{}, map[eventstore.StreamID]bool{}
	return slices.DeleteFunc(steps, func(s *localStep) bool {
		remove := invalid[s] || instances[s.From] || targets[s.PartitionKey] || streams[s.write.Stream]
		if remove {
			instances[s.From], targets[s.PartitionKey], streams[s.write.Stream] = true, true, true
		}
		return remove
	})
}

// stepAppend is one attempt to store local steps.
type stepAppend struct {
	t       *txn
	steps   []*localStep
	invalid map[*localStep]bool
	results []staging.Result // by round
	applied *txn             // holds the instances after their reactions to the stored events
}

var errBacklog = errors.New("earlier events or commands are waiting")

// run appends the events under a savepoint, and fills either a.invalid or a.applied.
func (a *stepAppend) run(ctx context.Context, tx pgx.Tx, after int64) error {
	targets := make([]string, len(a.steps))
	for n, s := range a.steps {
		targets[n] = s.PartitionKey
	}
	b := &pgx.Batch{}
	b.Queue("SAVEPOINT local_steps")
	var results []func() staging.Result
	for _, writes := range writesByRound(a.steps) {
		results = append(results, a.t.local.Queue(ctx, b, writes))
	}
	var backlog store.Backlog
	a.t.Store.ReadBacklog(b, distinct(targets), a.t.filter().Types, after, &backlog)
	if err := tx.SendBatch(ctx, b).Close(); err != nil {
		return err
	}
	if backlog.Unknown {
		return errBacklog
	}
	for _, result := range results {
		a.results = append(a.results, result())
	}
	stored, overtaken, err := a.sortEvents(backlog.Events)
	if err != nil {
		return err
	}
	for _, s := range a.steps {
		_, accepted := a.results[s.round].Versions[s.write.Stream]
		if !accepted && len(s.write.Events) > 0 || overtaken[s.From.Key] || slices.Contains(backlog.Targets, s.PartitionKey) {
			a.invalid[s] = true
		}
	}
	if len(a.invalid) == 0 {
		a.applyAll(ctx, stored)
	}
	return nil
}

// writesByRound returns the writes of each round. A round has one write for each stream that gets events in it.
func writesByRound(steps []*localStep) (rounds [][]eventstore.Write) {
	type place struct {
		round  int
		stream eventstore.StreamID
	}
	index := map[place]int{}
	for _, s := range steps {
		for len(rounds) <= s.round {
			rounds = append(rounds, nil)
		}
		w, writes := s.write, rounds[s.round]
		if n, found := index[place{s.round, w.Stream}]; found {
			writes[n].Events = append(writes[n].Events, w.Events...)
		} else if len(w.Events) > 0 {
			w.Events = slices.Clip(w.Events)
			index[place{s.round, w.Stream}], rounds[s.round] = len(writes), append(writes, w)
		}
	}
	return rounds
}

// sortEvents separates the events of the steps from the rest of the saga's backlog. It also returns the keys of the
// instances that an event outside their own steps may concern. Local steps would overtake that event.
func (a *stepAppend) sortEvents(events []eventstore.RecordedEvent) (stored map[*localStep][]eventstore.RecordedEvent, overtaken map[string]bool, err error) {
	owners := map[uuid.UUID]*localStep{}
	for _, s := range a.steps {
		for _, e := range s.write.Events {
			owners[e.ID] = s
		}
	}
	stored, overtaken = map[*localStep][]eventstore.RecordedEvent{}, map[string]bool{}
	var senders map[uuid.UUID]string
	for n := range events {
		e := &events[n]
		owner := owners[e.ID]
		if owner != nil {
			stored[owner] = append(stored[owner], *e)
		} else if a.t.local.handled.Contains(e.ID) {
			continue
		}
		parts, err := a.t.safeRoute(e)
		if err != nil {
			return nil, nil, err
		}
		for _, part := range parts {
			if owner == nil && part.cause != uuid.Nil {
				if senders == nil {
					senders = a.senders()
				}
				overtaken[senders[part.cause]] = true
			}
			for _, key := range part.otherKeys(owner) {
				overtaken[key] = true
			}
		}
	}
	return stored, overtaken, nil
}

// senders maps the IDs of all earlier commands of the steps' instances to their keys.
func (a *stepAppend) senders() map[uuid.UUID]string {
	keys, seen := map[uuid.UUID]string{}, map[store.ID]bool{}
	for _, s := range a.steps {
		if state := a.t.instances[s.From].state; !seen[s.From] {
			for _, step := range state.Steps {
				for intent := 1; intent <= step.Intent; intent++ {
					keys[flow.CommandID(state.Ref, step.Name, flow.Do, intent)] = state.Key
				}
			}
		}
		seen[s.From] = true
	}
	return keys
}

// otherKeys returns the keys that the event starts or is routed to. It omits the key of the instance that receives the
// event as the answer to its step s, which may be nil.
func (routed *routedEvent) otherKeys(s *localStep) (keys []string) {
	for _, rt := range routed.routes {
		if rt.starts {
			keys = append(keys, rt.startKey)
		}
		for _, key := range rt.keys {
			if s == nil || key != s.From.Key {
				keys = append(keys, key)
			}
		}
	}
	return keys
}

// applyAll lets copies of the instances react to the stored events. A step is invalid if the reaction before it sends
// another command than in the deciding phase, as it does if the command has an event's position or time.
func (a *stepAppend) applyAll(ctx context.Context, stored map[*localStep][]eventstore.RecordedEvent) {
	pending := map[store.ID][]store.Command{} // the commands of each instance's latest reaction
	for _, s := range a.steps {
		sends, reacted := pending[s.From]
		same := !reacted || len(sends) == 1 && sends[0].ID == s.ID && sends[0].Target == s.Target && reflect.DeepEqual(sends[0].Payload, s.Payload)
		sent := len(a.applied.sends)
		if !same || a.applied.applyStep(ctx, a.t, s, stored[s]) != nil {
			a.invalid[s] = true
		}
		pending[s.From] = a.applied.sends[sent:]
	}
}

// applyStep delivers the events and the reply of a step to t's copy of its instance, as the consumers would.
func (t *txn) applyStep(ctx context.Context, original *txn, s *localStep, events []eventstore.RecordedEvent) error {
	inst, err := t.copyOf(original, s.From)
	if err != nil {
		return err
	}
	origin := flow.Origin{ID: s.ID, Step: s.Step, Direction: s.Direction, Intent: s.Intent}
	for n := range events {
		e := &events[n]
		parts, err := t.safeRoute(e)
		if err != nil {
			return err
		}
		private := true
		for _, part := range parts {
			rt := part.routeFor(inst.machine)
			if private = private && rt != nil && rt.answers && len(part.otherKeys(s)) == 0; rt == nil || !rt.answers {
				continue
			}
			in := flow.Input{Event: rt.Event, Stored: e, Payload: rt.Payload, Origin: origin, ByKey: part.hasKey(rt, inst.Key)}
			if err := t.apply(ctx, inst, input{Input: in, index: inst.lastInput, causation: e.ID.String()}); err != nil {
				return err
			}
		}
		if private {
			t.handled = append(t.handled, e.ID)
		}
	}
	reply := flow.Input{Reply: &flow.Reply{Command: s.ID, State: flow.ReplyDone, At: t.Now}, Origin: origin}
	message := &eventstore.RecordedEvent{EventData: eventstore.EventData{Metadata: s.Metadata}, RecordedAt: t.Now} // for its trace context
	return t.apply(ctx, inst, input{Input: reply, index: inst.lastInput, causation: s.ID.String(), message: message})
}

func (t *txn) safeRoute(e *eventstore.RecordedEvent) (parts []routedEvent, err error) {
	err = t.safely(func() (err error) {
		parts, err = t.route(e, 0)
		return err
	})
	return parts, err
}

// adopt makes the results of the reactions part of the transaction.
func (a *stepAppend) adopt() {
	t := a.t
	for id, inst := range a.applied.instances {
		*t.instances[id] = *inst
	}
	for c, n := range a.applied.counts {
		t.counts[c] += n
	}
	maps.Copy(t.closed, a.applied.closed)
	executed := map[uuid.UUID]bool{}
	for _, s := range a.steps {
		executed[s.ID] = true
	}
	t.sends = append(t.sends, a.applied.sends...)
	for n := range t.sends {
		t.sends[n].Executed = executed[t.sends[n].ID]
	}
	t.counts[Local] += int64(len(a.steps))
	t.appended = a
}

// committed releases the handlers of the steps with their result, and wakes the readers of the log.
func (a *stepAppend) committed() {
	for _, id := range a.applied.handled {
		a.t.local.handled.Add(id, struct{}{})
	}
	for _, s := range a.steps {
		if s.result = new(eventstore.AppendResult); len(s.write.Events) > 0 {
			s.result = &a.results[s.round].AppendResult
		}
	}
	for _, result := range a.results {
		result.Committed()
	}
}
