package banktest

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
)

// Summary tells what an audited run has exercised.
type Summary struct {
	// Answers counts the calls by verdict. Repeated and Outages count the calls with these marks.
	Answers           map[Verdict]int
	Repeated, Outages int
	// Stored counts the orders in the log, and Lost the acknowledged calls whose order a failover has removed.
	Stored, Lost int
	// Shared counts the events that follow another order's event in the same account and the same transaction.
	Shared int
}

// entry is a stored event.
type entry struct {
	moved
	account, actor, transaction string
	version                     eventstore.Version
	position                    int64
	partition                   int
}

// audit is the state of [Journal.Audit].
type audit struct {
	Summary
	faults  []error
	states  map[string][]Account // by account and version
	entries map[string][]entry   // by order
	steps   map[string]*step     // the stored orders
	reads   []*step              // the answers that have stored no event
}

func (a *audit) fault(format string, args ...any) {
	a.faults = append(a.faults, fmt.Errorf(format, args...))
}

// Audit compares the recorded calls with the events of their accounts. Call it when no order runs. It checks that:
//
//   - no balance was ever negative, and each event was decided on the state that precedes it
//   - each acknowledged order is stored once and whole, with its own metadata, versions and token
//   - no order is stored whose calls were all refused or have plainly failed
//   - one serial order explains all answers, and keeps each order between its call and its answer
//   - the inline view, if there is one, has each stored event once and no other
func (j *Journal) Audit(ctx context.Context, pool *pgxpool.Pool) (Summary, error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	a := &audit{
		Summary: Summary{Answers: map[Verdict]int{}},
		states:  map[string][]Account{}, entries: map[string][]entry{}, steps: map[string]*step{},
	}
	orders := map[string][]call{}
	for _, c := range j.calls {
		orders[c.Order.ID] = append(orders[c.Order.ID], c)
		for _, name := range c.Order.accounts() {
			a.states[name] = []Account{{}}
		}
	}
	log, err := readEntries(ctx, pool, slices.Collect(maps.Keys(a.states)))
	if err != nil {
		return Summary{}, err
	}
	a.fold(log)
	if j.HasInlineView() {
		if err := a.checkView(ctx, pool); err != nil {
			return Summary{}, err
		}
	}
	for _, calls := range orders {
		a.count(calls, j.losses)
		a.checkOrder(calls)
	}
	a.Stored = len(a.entries)
	if len(a.steps) != a.Stored {
		a.fault("%d stored orders were never sent", a.Stored-len(a.steps))
	}
	if len(a.faults) == 0 {
		a.checkSerialOrder()
	}
	return a.Summary, errors.Join(a.faults[:min(10, len(a.faults))]...)
}

// readEntries reads the events in one snapshot, because an abandoned append can still commit.
func readEntries(ctx context.Context, pool *pgxpool.Pool, accounts []string) ([]entry, error) {
	rows, err := pool.Query(ctx, `
SELECT name, version, position, partition, actor, e.xmin::text, content_type, data
  FROM unnest($1::text[]) name JOIN daybook.events e ON stream_id = 'bank-' || name ORDER BY name, position`, accounts)
	if err != nil {
		return nil, err
	}
	return pgx.CollectRows(rows, func(row pgx.CollectableRow) (e entry, _ error) {
		stored := eventstore.RecordedEvent{EventData: eventstore.EventData{Type: movedType, SchemaVersion: 1}}
		if err := row.Scan(&e.account, &e.version, &e.position, &e.partition, &e.actor, &e.transaction, &stored.ContentType, &stored.Data); err != nil {
			return e, err
		}
		decoded, err := eventstore.DecodeAs[moved](events, stored)
		e.moved = decoded.Payload
		return e, err
	})
}

// fold computes every state of every account, and checks each event against the state before it.
func (a *audit) fold(log []entry) {
	for i, e := range log {
		states := a.states[e.account]
		before := states[len(states)-1]
		after := before.evolve(e.moved)
		switch {
		case e.version != after.Version:
			a.fault("%s: version %d follows version %d", e.account, e.version, before.Version)
		case e.After != before:
			a.fault("%s: %s was decided on %+v, but follows %+v", e.account, e.Order, e.After, before)
		case after.Balance < 0:
			a.fault("%s is overdrawn: %+v", e.account, after)
		case e.Veto != NoVeto:
			a.fault("%s: %s is stored although the inline view refuses it", e.account, e.Order)
		case e.actor != e.Order:
			a.fault("%s: %s has the metadata of %q", e.account, e.Order, e.actor)
		}
		if before.Version > 0 && before.Last != e.Order && log[i-1].transaction == e.transaction {
			a.Shared++
		}
		a.states[e.account] = append(states, after)
		a.entries[e.Order] = append(a.entries[e.Order], e)
	}
}

// count adds the calls of one order to the summary. It then makes the answers unknown that a failover may have undone.
func (a *audit) count(calls []call, losses []loss) {
	for i, c := range calls {
		a.Answers[c.Answer.Verdict]++
		if c.Answer.Repeated {
			a.Repeated++
		}
		if c.Answer.Outage {
			a.Outages++
		}
		undoes := func(l loss) bool { return l.undoes(c) }
		if c.Answer.Verdict == Broken || c.Answer.Verdict == Failed || !slices.ContainsFunc(losses, undoes) {
			continue
		}
		if !c.Answer.Token.IsZero() && len(a.entries[c.Order.ID]) == 0 {
			a.Lost++
		}
		calls[i].Answer = Answer{Verdict: Unknown}
	}
}

// checkOrder compares the calls of one order with each other and with its events.
func (a *audit) checkOrder(calls []call) {
	o := calls[0].Order
	entries := a.entries[o.ID]
	s := &step{name: o.ID, called: math.MaxInt64, returned: math.MaxInt64, read: map[string]eventstore.Version{}}
	var outcome Answer
	originals := 0
	unsure := false
	for _, c := range calls {
		s.called = min(s.called, c.Called)
		switch c.Answer.Verdict {
		case Broken:
			a.fault("%s: unexpected error: %s", o.ID, c.Answer.Err)
			unsure = true
		case Unknown:
			unsure = true
		case Failed, Vetoed:
		default:
			s.returned = min(s.returned, c.Returned)
			if outcome.Verdict != "" && (outcome.Verdict != c.Answer.Verdict || !maps.Equal(outcome.Versions, c.Answer.Versions)) {
				a.fault("%s has two outcomes: %+v and %+v", o.ID, outcome, c.Answer)
			}
			if !c.Answer.Repeated {
				originals++
			}
			outcome = c.Answer
			a.checkAnswer(o, c.Answer, s)
		}
	}
	if originals > 1 {
		a.fault("%s: %d calls were answered as the first", o.ID, originals)
	}
	if len(entries) == 0 {
		a.reads = append(a.reads, s)
		return
	}
	a.steps[o.ID] = s
	if outcome.Verdict != Done && (outcome.Verdict != "" || !unsure) {
		a.fault("%s is stored, but its answers deny that: %+v", o.ID, calls)
	}
	a.checkEntries(o)
	for _, e := range entries {
		for name, state := range e.Read {
			a.checkState(o, name, state)
			s.read[name] = state.Version
		}
	}
}

// checkEntries checks that the stored events of an order are exactly its moves, from one transaction.
func (a *audit) checkEntries(o Order) {
	entries := a.entries[o.ID]
	stored := map[string][]int64{}
	for _, e := range entries {
		stored[e.account] = append(stored[e.account], e.Cents)
		if e.transaction != entries[0].transaction {
			a.fault("%s is stored in several transactions", o.ID)
		}
	}
	for _, m := range o.Moves {
		if !slices.Equal(stored[m.Account], m.Cents) {
			a.fault("%s: %s has the amounts %v, want %v", o.ID, m.Account, stored[m.Account], m.Cents)
		}
	}
}

// checkAnswer checks one outcome against the log. If the order has no events, it notes in s what the answer has read.
func (a *audit) checkAnswer(o Order, answer Answer, s *step) {
	entries := a.entries[o.ID]
	for name, state := range answer.States {
		a.checkState(o, name, state)
		if len(entries) == 0 {
			s.read[name] = state.Version
		}
		if answer.Verdict == Done && state.Version != answer.Versions[name] {
			a.fault("%s: got %+v as version %d of %s", o.ID, state, answer.Versions[name], name)
		}
	}
	if answer.Verdict != Done {
		return
	}
	if len(entries) == 0 {
		if slices.ContainsFunc(o.Moves, func(m Move) bool { return len(m.Cents) > 0 }) {
			a.fault("%s was acknowledged, but is not stored: %+v", o.ID, answer)
		}
		return
	}
	versions := map[string]eventstore.Version{}
	positions := map[int]int64{}
	marks := map[int]int64{}
	for _, e := range entries {
		versions[e.account] = e.version
		positions[e.partition] = max(positions[e.partition], e.position)
		for name, state := range e.Read {
			versions[name] = state.Version
		}
	}
	for _, m := range answer.Token.Marks() {
		marks[m.Partition] = m.Position.Ordinal()
	}
	if !maps.Equal(answer.Versions, versions) || !maps.Equal(marks, positions) {
		a.fault("%s: got versions %v and a token for %v, want %v and %v", o.ID, answer.Versions, marks, versions, positions)
	}
}

func (a *audit) checkState(o Order, name string, state Account) {
	if states := a.states[name]; int(state.Version) >= len(states) || states[state.Version] != state {
		a.fault("%s rests on a state of %s that was never committed: %+v", o.ID, name, state)
	}
}

// step is an order that takes effect at one instant between two ticks.
type step struct {
	name             string
	called, returned int64
	read             map[string]eventstore.Version // the accounts that it reads without writing them
	next             []*step                       // the steps that must follow it
	waiting          int                           // the number of steps that must precede it and are not placed yet
}

func (s *step) precede(next *step) {
	if s != next {
		s.next = append(s.next, next)
		next.waiting++
	}
}

// checkSerialOrder checks linearizability. The log fixes the order of the steps in each account, so no search is
// needed: each step is placed as early as its call and its predecessors allow, which must be before its answer.
func (a *audit) checkSerialOrder() {
	all := slices.AppendSeq(a.reads, maps.Values(a.steps))
	for _, states := range a.states {
		for v := 2; v < len(states); v++ {
			a.steps[states[v-1].Last].precede(a.steps[states[v].Last])
		}
	}
	for _, s := range all {
		for name, v := range s.read {
			states := a.states[name]
			if v > 0 {
				a.steps[states[v].Last].precede(s)
			}
			if int(v)+1 < len(states) {
				s.precede(a.steps[states[v+1].Last])
			}
		}
	}
	placed := slices.DeleteFunc(slices.Clone(all), func(s *step) bool { return s.waiting > 0 })
	for i := 0; i < len(placed); i++ {
		s := placed[i]
		for _, next := range s.next {
			if s.called > next.returned {
				a.fault("no serial order: %s, which read %v, must precede %s, but cannot begin before that has ended", s.name, s.read, next.name)
			}
			next.called = max(next.called, s.called)
			next.waiting--
			if next.waiting == 0 {
				placed = append(placed, next)
			}
		}
	}
	if len(placed) < len(all) {
		a.fault("no serial order: the accounts disagree on the order of %d steps", len(all)-len(placed))
	}
}
