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
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/saga/store"
	"github.com/daybook-go/daybook/internal/worker/staging"
)

// maxAppends limits how often one transaction tries to append the events of its local steps.
const maxAppends = 3

// storeSteps appends the events of the decided steps and applies them to their instances. If some steps turn out to be
// invalid, it takes the append back and repeats it without them. It returns the steps that it has stored.
func (t *txn) storeSteps(ctx context.Context, tx pgx.Tx, b *pgx.Batch, steps []*localStep, after int64) ([]*localStep, error) {
	for n := 0; n < maxAppends && len(steps) > 0; n++ {
		a := &stepAppend{t: t, steps: steps, applied: t.fork(), invalid: map[*localStep]bool{}}
		if err := a.run(ctx, tx, after); errors.Is(err, errUnread) && !a.summarized {
			t.local.behind.Store(true) // the next attempt begins with a summary
		} else if err != nil {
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

// withoutDependents removes the invalid steps, the steps that come after them, and the later steps of their targets and
// streams.
func withoutDependents(steps []*localStep, invalid map[*localStep]bool) []*localStep {
	removed, targets, streams := map[*localStep]bool{}, map[string]bool{}, map[eventstore.StreamID]bool{}
	isRemoved := func(s *localStep) bool { return removed[s] }
	isChanged := func(w eventstore.Write) bool { return streams[w.Stream] }
	for _, s := range steps {
		if invalid[s] || targets[s.PartitionKey] || slices.ContainsFunc(s.writes, isChanged) || slices.ContainsFunc(s.after, isRemoved) {
			removed[s] = true
			targets[s.PartitionKey] = true
			for _, w := range s.writes {
				streams[w.Stream] = true
			}
		}
	}
	return slices.DeleteFunc(steps, isRemoved)
}

// stepAppend is one attempt to store local steps.
type stepAppend struct {
	t       *txn
	steps   []*localStep
	invalid map[*localStep]bool
	results staging.Results
	applied *txn // holds the instances after their reactions to the stored events

	summarized bool // the attempt has extended the summary of the backlog
}

var (
	errHalted    = errors.New("events of the saga are blocked, or the dispatcher is paused")
	errUnread    = errors.New("too many earlier events or commands are waiting")
	errStepEnded = errors.New("the answer to another command has ended the step")
)

// run appends the events under a savepoint, and fills either a.invalid or a.applied.
func (a *stepAppend) run(ctx context.Context, tx pgx.Tx, after int64) error {
	local, b := a.t.local, &pgx.Batch{}
	b.Queue("SAVEPOINT local_steps")
	a.summarized = local.behind.Swap(false)
	if a.summarized { // before the append, which makes all readers of the log wait
		if err := tx.SendBatch(ctx, b).Close(); err != nil {
			return err
		}
		if err := a.t.summarize(ctx, tx); err != nil {
			return err
		}
		b = &pgx.Batch{}
	}
	results := local.Queue(ctx, b, appendsByRound(a.steps))
	summary := local.summary.Load()
	query := a.backlogQuery(summary, after)
	var backlog store.Backlog
	a.t.Store.ReadBacklog(b, query, &backlog)
	if err := tx.SendBatch(ctx, b).Close(); err != nil {
		return err
	}
	local.summary.CompareAndSwap(summary, summary.since(backlog.Checkpoints, query.Types))
	local.forgetHandled(backlog.Checkpoints.Events)
	switch {
	case backlog.Halted:
		return errHalted
	case backlog.TooLong || !summary.holds(backlog.Checkpoints, query.Types):
		return errUnread
	case max(len(backlog.Events)-query.Appended, backlog.Messages) >= longBacklog:
		local.behind.Store(true)
	}
	a.results = results()
	stored, recent, err := a.sortEvents(backlog.Events)
	if err != nil {
		return err
	}
	overtaken := a.overtaken(summary, recent, max(after, backlog.Checkpoints.Events))
	busy := distinct(backlog.Targets)
	for _, s := range a.steps {
		rejected := s.countEvents() > 0 && !a.results.Rounds[s.round].Accepted[s.index]
		_, queued := slices.BinarySearch(busy, s.PartitionKey)
		if rejected || overtaken[s.From] || queued || slices.Contains(backlog.Paused, s.Type) {
			a.invalid[s] = true
		}
	}
	if len(a.invalid) == 0 {
		a.applyAll(ctx, stored)
	}
	if len(a.invalid) > 0 {
		return nil
	}
	return a.foldInline(ctx, tx)
}

func (a *stepAppend) backlogQuery(summary *backlogSummary, after int64) store.BacklogQuery {
	q := store.BacklogQuery{Types: a.t.filter().Types, Applied: after, Known: summary.through()}
	for _, s := range a.steps {
		q.Targets = append(q.Targets, s.PartitionKey)
		q.Appended += s.countEvents()
		if a.t.HasTenants.Load() {
			tenant, _, _ := tenancy.Split(s.From.Key)
			q.Tenants = append(q.Tenants, tenant)
		}
	}
	q.Tenants = distinct(q.Tenants)
	q.Targets = distinct(q.Targets)
	q.Queued = summary.queuedFor(q.Targets)
	return q
}

// appendsByRound returns the appends of each round, and sets the index of each step. A step with several streams has an
// append of its own, which views apply whole. Other steps that follow each other on one stream share one.
func appendsByRound(steps []*localStep) (rounds [][][]eventstore.Write) {
	type place struct {
		round  int
		stream eventstore.StreamID
	}
	shared := map[place]int{}
	for _, s := range steps {
		for len(rounds) <= s.round {
			rounds = append(rounds, nil)
		}
		if s.countEvents() == 0 {
			continue
		}
		appends, first := rounds[s.round], s.writes[0]
		if n, found := shared[place{s.round, first.Stream}]; found && len(s.writes) == 1 {
			appends[n][0].Events = append(appends[n][0].Events, first.Events...)
			s.index = n
			continue
		}
		s.index = len(appends)
		writes := s.writes
		for _, w := range writes {
			delete(shared, place{s.round, w.Stream})
		}
		if len(writes) == 1 {
			first.Events = slices.Clip(first.Events)
			writes = []eventstore.Write{first}
			shared[place{s.round, first.Stream}] = s.index
		}
		rounds[s.round] = append(appends, writes)
	}
	return rounds
}

// sortEvents separates the events of the steps from the rest of the saga's backlog. It also returns what the events may
// concern, apart from the answers that the steps deliver themselves.
func (a *stepAppend) sortEvents(events []eventstore.RecordedEvent) (map[*localStep][]eventstore.RecordedEvent, concerns, error) {
	owners := a.owners()
	stored, found := map[*localStep][]eventstore.RecordedEvent{}, newConcerns()
	for n := range events {
		e := &events[n]
		owner := owners[e.ID]
		if owner != nil {
			stored[owner] = append(stored[owner], *e)
		}
		if err := a.t.note(found, e, owner); err != nil {
			return nil, concerns{}, err
		}
	}
	return stored, found, nil
}

// owners returns the step of each event, by the event's ID.
func (a *stepAppend) owners() map[uuid.UUID]*localStep {
	owners := make(map[uuid.UUID]*localStep, len(a.steps))
	for _, s := range a.steps {
		for _, w := range s.writes {
			for _, e := range w.Events {
				owners[e.ID] = s
			}
		}
	}
	return owners
}

// overtaken reports for the instance of each step whether an event after the position applied may concern it.
func (a *stepAppend) overtaken(summary *backlogSummary, recent concerns, applied int64) map[store.ID]bool {
	all := []concerns{recent}
	for _, page := range summary.pages {
		all = append(all, page.concerns)
	}
	answers := slices.ContainsFunc(all, func(c concerns) bool { return len(c.causes) > 0 })
	overtaken := map[store.ID]bool{}
	for _, s := range a.steps {
		if _, known := overtaken[s.From]; known {
			continue
		}
		var sent []uuid.UUID
		if answers { // computing the IDs takes time
			sent = sentCommands(a.t.instances[s.From].state)
		}
		overtaken[s.From] = slices.ContainsFunc(all, func(c concerns) bool {
			return c.keys[s.From.Key] > applied || slices.ContainsFunc(sent, func(id uuid.UUID) bool { return c.causes[id] > applied })
		})
	}
	return overtaken
}

// sentCommands returns the IDs of the commands of an instance's steps.
func sentCommands(i *flow.Instance) (ids []uuid.UUID) {
	for _, step := range i.Steps {
		for intent := 1; intent <= step.Intent; intent++ {
			ids = append(ids, flow.CommandID(i.Ref, step.Name, flow.Do, intent))
		}
	}
	return ids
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
	sent := map[uuid.UUID]int{} // indexes in a.applied.sends
	for _, s := range a.steps {
		n, found := sent[s.ID]
		same := len(s.after) == 0 || found && a.applied.sends[n].Target == s.Target && reflect.DeepEqual(a.applied.sends[n].Payload, s.Payload)
		before := len(a.applied.sends)
		if !same || a.applied.applyStep(ctx, a.t, s, stored[s]) != nil {
			a.invalid[s] = true
		}
		for n := before; n < len(a.applied.sends); n++ {
			sent[a.applied.sends[n].ID] = n
		}
	}
}

// applyStep delivers the events and the reply of a step to t's copy of its instance, as the consumers would.
func (t *txn) applyStep(ctx context.Context, original *txn, s *localStep, events []eventstore.RecordedEvent) error {
	if t.closed[s.ID] {
		return errStepEnded
	}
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
			concerned := rt != nil && (rt.answers || part.hasKey(rt, inst.Key))
			private = private && concerned && len(part.otherKeys(s)) == 0
			if !concerned {
				continue
			}
			in := flow.Input{Event: rt.Event, Stored: e, Payload: rt.Payload, ByKey: part.hasKey(rt, inst.Key)}
			if rt.answers {
				in.Origin = origin
			}
			if err := t.apply(ctx, inst, input{Input: in, index: inst.lastInput, causation: e.ID.String()}); err != nil {
				return err
			}
		}
		if private {
			t.handled = append(t.handled, e)
		}
	}
	done := flow.Reply{Command: s.ID, State: flow.ReplyDone, At: t.Now, Result: string(s.value.Data), ContentType: s.value.ContentType}
	if !slices.ContainsFunc(s.writes, func(w eventstore.Write) bool { return len(w.Events) > 0 }) {
		done.Code = flow.CodeNoEvents
	}
	reply := flow.Input{Reply: &done, Origin: origin}
	message := &eventstore.RecordedEvent{EventData: eventstore.EventData{Metadata: s.Metadata}, RecordedAt: t.Now} // for its trace context
	return t.apply(ctx, inst, input{Input: reply, index: inst.lastInput, causation: s.ID.String(), message: message})
}

func (sg *Saga) safeRoute(e *eventstore.RecordedEvent) (parts []routedEvent, err error) {
	err = sg.safely(func() (err error) {
		parts, err = sg.route(e, 0)
		return err
	})
	return parts, err
}

// keysOf returns the keys that the parts of an event are routed to, in any version.
func keysOf(parts []routedEvent) (keys []string) {
	for _, part := range parts {
		for _, rt := range part.routes {
			keys = append(keys, rt.keys...)
		}
	}
	return keys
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
	t.results = append(t.results, a.applied.results...)
	t.held = append(t.held, a.applied.held...)
	t.drops = append(t.drops, a.applied.drops...)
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
	for _, s := range a.steps {
		s.appended = true
	}
}

// committed releases the handlers of the steps with their result, and wakes the readers of the log.
func (a *stepAppend) committed() {
	for _, e := range a.applied.handled {
		a.t.local.handled.Add(e.ID, e.Position.Ordinal())
	}
	for _, s := range a.steps {
		if s.result = new(eventstore.AppendResult); s.countEvents() > 0 {
			s.result = &a.results.Rounds[s.round].AppendResult
		}
	}
	a.results.Committed()
}
