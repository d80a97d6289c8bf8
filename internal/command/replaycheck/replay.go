package replaycheck

import (
	"context"
	"fmt"
	"reflect"
	"time"

	"github.com/daybook-go/daybook/eventstore"
)

const (
	// samplesPerType is the number of events of each type after which states are compared. They are also compared at the end.
	samplesPerType = 4
	// A coin toss or the order of a small map often repeats itself, so further replays follow while they are cheap.
	maxReplays = 64
	spareTime  = 10 * time.Millisecond
)

// Run is one replay, which begins with the zero state.
type Run struct {
	// Apply folds a stored event.
	Apply func(eventstore.RecordedEvent) error
	// ApplyAll replaces Apply for a fold whose every call takes time in proportion to the state.
	ApplyAll func([]eventstore.RecordedEvent) error
	// State returns the current state.
	State func() any
	// Evolve folds a decoded event. It is nil unless one function receives the events of all types.
	Evolve func(payload any, e eventstore.RecordedEvent)
}

// advance folds events[from:to], and reports whether it has. A batch of ApplyAll has a quarter of the events before it, so
// that a growing state takes linear time, and a slow fold still notices the end of ctx.
func (r Run) advance(ctx context.Context, events []eventstore.RecordedEvent, from, to int) bool {
	for from < to && ctx.Err() == nil {
		var err error
		end := from + 1
		if r.ApplyAll == nil {
			err = r.Apply(events[from])
		} else {
			end = min(end+from/4, to)
			err = r.ApplyAll(events[from:end])
		}
		if err != nil {
			return false
		}
		from = end
	}
	return from == to
}

// Fold is code that derives a state from events.
type Fold struct {
	Subject Subject
	Catalog *eventstore.Catalog
	Start   func() Run
	// Function is the application's function behind Run.Evolve, or nil.
	Function any
}

// History is a fold with the events to replay.
type History struct {
	Fold
	Events []eventstore.RecordedEvent
	// Live is the state that the application had after the events, if that is known.
	Live Image
	// Earlier holds events that are not replayed, but from which the state may have taken a time.
	Earlier []eventstore.RecordedEvent
}

// Verify replays each history several times, and returns at most one fault for each subject. A replay ends at an event
// that fails or panics, because the live code reports those itself.
func Verify(ctx context.Context, histories ...History) []Fault {
	return new(Series).verify(ctx, spareTime, histories)
}

func (s *Series) verify(ctx context.Context, spare time.Duration, histories []History) (faults []Fault) {
	s.setUp()
	for _, h := range histories {
		if s.faulty[h.Subject] || len(h.Events) == 0 {
			continue
		}
		v := verification{History: h, sampled: sample(h.Events), sources: s.sources}
		if fault := v.run(ctx, &s.clock, spare/time.Duration(len(histories))); fault != nil {
			s.faulty[h.Subject] = true
			faults = append(faults, *fault)
		}
	}
	return faults
}

// sample returns the indexes of the events after which states are compared.
func sample(events []eventstore.RecordedEvent) (indexes []int) {
	seen := map[string]int{}
	for i, e := range events {
		seen[e.Type]++
		if seen[e.Type] <= samplesPerType || i == len(events)-1 {
			indexes = append(indexes, i)
		}
	}
	return indexes
}

type verification struct {
	History
	sampled []int
	sources readings
}

// step is the state around a sampled event. before is set only for a fold with Run.Evolve.
type step struct{ before, after Image }

func (v verification) run(ctx context.Context, clock *clockWatch, spare time.Duration) *Fault {
	began := time.Now()
	first := v.replay(ctx)
	clock.awaitChange(ctx, v.History, first, began)
	end := time.Now().Add(spare)
	for range maxReplays {
		for n, again := range v.replay(ctx) {
			if d := compareResults(first[n].after, again.after); len(d) > 0 {
				return v.impure(v.sampled[n], d, "first run")
			}
		}
		if time.Now().After(end) {
			break
		}
	}
	if d := compareResults(v.Live, first[len(first)-1].after); len(d) > 0 {
		return v.impure(len(v.Events)-1, d, "live")
	}
	for n, s := range first {
		if fault := v.probePointer(ctx, v.sampled[n], s); fault != nil {
			return fault
		}
	}
	return nil
}

// replay returns a step for each sampled event. Those that it does not reach are zero.
func (v verification) replay(ctx context.Context) (steps []step) {
	steps = make([]step, len(v.sampled))
	defer func() { _ = recover() }()
	run := v.Start()
	next := 0
	for n, i := range v.sampled {
		if !run.advance(ctx, v.Events, next, i) {
			break
		}
		if run.Evolve != nil {
			steps[n].before = Capture(run.State())
		}
		next = i + 1
		if !run.advance(ctx, v.Events, i, next) {
			break
		}
		steps[n].after = Capture(run.State())
	}
	return steps
}

func (v verification) impure(index int, d difference, first string) *Fault {
	return newFault(codeImpure, v.Subject,
		fmt.Sprintf("%s differs in a replay up to %q, so the code that computes it is not pure", d.field(), v.Events[index].Type),
		"put times and random values into the event, and do not depend on time.Now, outer variables or the order of a map",
		d.show(first, "replay"))
}

// probePointer tells an event that Evolve ignores on purpose from one that it expects as a pointer. Production never
// passes the pointer, and a default branch may end the program. Evolve therefore gets it only if its source asks for it.
func (v verification) probePointer(ctx context.Context, index int, s step) *Fault {
	if !s.before.complete || !s.after.complete || !compare(s.before, s.after).isTrivial() {
		return nil
	}
	payloads := v.payloads(v.Events[index])
	if len(payloads) != 1 || reflect.TypeOf(payloads[0]).Kind() == reflect.Pointer {
		return nil
	}
	event := reflect.ValueOf(payloads[0])
	if !v.sources.of(v.Function).branches.onlyPointer(event.Type()) {
		return nil
	}
	pointer := reflect.New(event.Type())
	pointer.Elem().Set(event)
	d := compareResults(s.after, v.substitute(ctx, index, pointer.Interface()))
	if len(d) == 0 {
		return nil
	}
	return newFault(codePointer, v.Subject,
		fmt.Sprintf("Evolve matches only the pointer %s, but commands and replays pass events as values, so %s misses them", pointer.Type(), d.field()),
		fmt.Sprintf("write `case %s:`, without the star", event.Type().Name()),
		d.show("with the value", "with a pointer"))
}

// substitute returns the state after the event at index, if Evolve receives payload in its place.
func (v verification) substitute(ctx context.Context, index int, payload any) Image {
	defer func() { _ = recover() }()
	run := v.Start()
	if !run.advance(ctx, v.Events, 0, index) {
		return Image{}
	}
	run.Evolve(payload, v.Events[index])
	return Capture(run.State())
}

// payloads returns the decoded parts of an event, or nothing if it cannot be decoded.
func (f Fold) payloads(e eventstore.RecordedEvent) (payloads []any) {
	defer func() { _ = recover() }()
	parts, _ := f.Catalog.DecodeAll(e)
	for _, part := range parts {
		payloads = append(payloads, part.Payload)
	}
	return payloads
}

// Evolving returns a Run for a function that receives the events of all types.
func Evolving(catalog *eventstore.Catalog, state func() any, evolve func(payload any)) Run {
	return Run{
		State:  state,
		Evolve: func(payload any, _ eventstore.RecordedEvent) { evolve(payload) },
		Apply: func(e eventstore.RecordedEvent) error {
			parts, err := catalog.DecodeAll(e)
			for _, part := range parts {
				evolve(part.Payload)
			}
			return err
		},
	}
}
