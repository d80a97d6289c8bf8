package aggregate

import (
	"fmt"
	"reflect"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/inner"
	"github.com/daybook-go/daybook/internal/command/ability"
	"github.com/daybook-go/daybook/internal/command/replaycheck"
	"github.com/daybook-go/daybook/internal/command/tagging"
	"github.com/daybook-go/daybook/internal/command/tagging/verdict"
	"github.com/daybook-go/daybook/internal/command/tokens"
)

// Boundary is a dynamic consistency boundary: a state that is folded from the events with one tag, in any streams. It
// lets a command enforce a rule that spans aggregates. Create it once with [NewBoundary], and keep it in a package
// variable. It is safe for concurrent use.
type Boundary[S any] struct{ core boundary }

// boundary is the untyped core of a [Boundary].
type boundary struct {
	tag     string
	state   stateType
	catalog *eventstore.Catalog
	types   []string                                // the current types that evolve receives
	stored  []string                                // types, and the types that they replace
	evolve  func(stateBox, any, time.Time) stateBox // changes the state in place, as that of [folding] does
	timed   bool                                    // evolve uses the time

	userEvolve any // the application's function
	cache      *boundaryCache
}

// NewBoundary returns a boundary over the events in catalog that are [eventstore.Tagged] with the name tag. If types
// are given, it reads only those, and other events with the tag cause no conflict. evolve is as for [Define].
//
// NewBoundary panics if an argument is nil, if no event has the tag, or if one of the events is not an E.
func NewBoundary[S, E any](tag string, evolve func(S, E) S, catalog *eventstore.Catalog, types ...eventstore.AnyEventType) *Boundary[S] {
	var untimed func(S, E, time.Time) S
	if evolve != nil {
		untimed = func(state S, event E, _ time.Time) S { return evolve(state, event) }
	}
	b := NewTimedBoundary(tag, untimed, catalog, types...)
	b.core.timed = false
	b.core.userEvolve = evolve
	return b
}

// NewTimedBoundary is like [NewBoundary], but evolve also receives the RecordedAt of each event. Times may disagree with
// the order of the log. An event that the unit of work has decided itself has the store's current time.
//
// States are cached, so evolve must not read the clock. Keep times in the state, and compare them in the decision.
func NewTimedBoundary[S, E any](tag string, evolve func(state S, event E, recordedAt time.Time) S, catalog *eventstore.Catalog,
	types ...eventstore.AnyEventType) *Boundary[S] {
	b := &Boundary[S]{core: boundary{tag: tag, catalog: catalog, timed: true}}
	if evolve != nil {
		b.core.userEvolve = evolve
		b.core.evolve = func(state stateBox, event any, at time.Time) stateBox {
			pointer := open[S](state)
			typed, _ := event.(E) // the replay checks also pass nil
			*pointer = evolve(*pointer, typed, at)
			return stateBox{pointer}
		}
	}
	b.core.setUp(stateType{reflect.TypeFor[S]()}, reflect.TypeFor[E](), types)
	return b
}

// setUp checks the tag, the catalog and evolve, and sets the other fields.
func (b *boundary) setUp(state stateType, event reflect.Type, types []eventstore.AnyEventType) {
	tag := b.tag
	catalog := b.catalog
	fail := func(format string, args ...any) {
		panic(fmt.Sprintf("aggregate: boundary %q: ", tag) + fmt.Sprintf(format, args...))
	}
	if b.evolve == nil || catalog == nil || slices.Contains(types, nil) {
		fail("an argument is nil: pass the function that folds an event into the state, and the catalog of the events")
	}
	tagged := slices.DeleteFunc(catalog.Types(), func(name string) bool {
		t := tagging.Of(catalog)[name]
		return t == nil || !slices.ContainsFunc(t.Rules, func(r tagging.Rule) bool { return r.Name == tag && r.Kind == tagging.Plain })
	})
	for _, t := range types {
		if b.types = append(b.types, t.Name()); !slices.Contains(tagged, t.Name()) {
			fail("the catalog has no event type %q with this tag: declare it with eventstore.Tagged", t.Name())
		}
	}
	if len(types) == 0 {
		b.types = tagged
	}
	if len(b.types) == 0 {
		fail("no event in the catalog has this tag: declare it with eventstore.Tagged")
	}
	for _, name := range b.types {
		if t, _ := inner.Of(catalog).GoType(name); !t.AssignableTo(event) {
			fail("event type %q (%s) is not a %s: list the types that evolve takes, or let it take any", name, t, event)
		}
	}
	b.stored = catalog.StoredTypes(b.types...)
	b.state = state
	b.cache = newBoundaryCache(state)
}

// Read folds the events whose tag has the given value, in log order, followed by those that w has decided so far. It
// returns the zero state if there are none. If another such event is stored before w commits, [Transact] runs the unit
// of work again.
//
// On PostgreSQL, b caches up to 16 MiB of states of values with many events. Every call still queries the store, and
// returns what a fold of all events would. The caller owns the state. A state that [WithCache] cannot copy is folded
// from all events each time.
//
// A unit of work may call Read 1,000 times. While the tag is being added to an existing log, Read returns
// [eventstore.ErrTagsNotReady]. After an error, w cannot succeed.
func (b *Boundary[S]) Read(w *Work, value string) (S, error) {
	state, err := b.core.readValue(w, value)
	return unbox[S](state), err
}

func (b *boundary) readValue(w *Work, value string) (stateBox, error) {
	var none stateBox
	switch {
	case w.ended.Load():
		return none, misuse("boundary %q was read after the unit of work ended: use a Work only inside the function passed to Transact", b.tag)
	case w.failed != nil:
		return none, w.failed
	case len(w.conditions) == tagging.MaxConditions:
		return none, w.fail(misuse("boundary %q exceeds the limit of %d reads in a unit of work: split the command", b.tag, tagging.MaxConditions))
	}
	state, err := b.read(w, tagging.Query{Key: tagging.Key{Name: b.tag, Value: value}, Types: b.stored})
	if err != nil {
		return none, w.fail(wrapStoreError(w.operation, err))
	}
	return state, nil
}

func (b *boundary) read(w *Work, q tagging.Query) (state stateBox, _ error) {
	invalid := &eventstore.InvalidError{Field: "boundary", Value: b.tag, Reason: "is read with a value that no event can have"}
	if q.Value == "" { // the result would be the zero state, whatever has been stored
		invalid.Remedy = "pass a value that is not empty"
		return state, invalid
	} else if err := tagging.CheckValue(q.Value); err != nil {
		invalid.Remedy = err.Error()
		return state, invalid
	}
	if w.firstUsed == "" {
		w.firstUsed = q.Value
	}
	var now time.Time
	if b.timed {
		q.Now = &now
	}
	state, condition, err := b.readStored(w, q)
	w.conditions = append(w.conditions, condition)
	writes, _, _ := w.writes()
	for _, write := range writes {
		for _, pending := range write.Events {
			if err == nil && q.Matches(pending.Tags) {
				state, err = b.fold(state, q.Key, eventstore.RecordedEvent{EventData: pending, Stream: write.Stream, RecordedAt: now})
			}
		}
	}
	return state, err
}

// readAll folds all stored events that q selects.
func (b *boundary) readAll(w *Work, q tagging.Query) (state stateBox, condition tagging.Condition, err error) {
	condition.Query = q
	var read *replaycheck.Read
	if checker := w.checker(); checker != nil {
		read = new(replaycheck.Read)
		defer checker.NoteRead(b.ReplayFold(q.Key), read)
	}
	var seen tokens.Builder
	later := false // the read has reached the events that a repeated command did not see
	err = ability.Of(w.store).ReadTagged(w.ctx, q, func(e eventstore.RecordedEvent) (err error) {
		if version, pinned := w.pinned[e.Stream]; later || pinned && e.Version > version {
			later = true
			return nil
		}
		condition.Seen.Add(e.Position.Ordinal())
		seen.Add(e.Stream, e.Partition, e.Position.Ordinal())
		b.notePersonal(e)
		read.Add(e)
		state, err = b.fold(state, q.Key, e)
		return err
	})
	w.tagged = append(w.tagged, seen.Token(uuid.Nil).Marks()...)
	return state, condition, err
}

// fold applies an event that has the tag key. Of a split event, it applies only the parts that have the tag.
func (b *boundary) fold(state stateBox, key tagging.Key, e eventstore.RecordedEvent) (stateBox, error) {
	parts, err := b.catalog.DecodeAll(e)
	for _, part := range parts {
		if !slices.Contains(b.types, part.Type) {
			continue
		}
		if len(parts) > 1 {
			data, err := b.catalog.Encode(part.Payload)
			if err != nil {
				return state, err
			} else if !data.Tags.Has(key) {
				continue
			}
		}
		state = b.evolve(state, part.Payload, e.RecordedAt)
	}
	return state, err
}

// tagLocks returns the tags and unique values that w has read or written, as [tagging.Append] has them.
func (w *Work) tagLocks() map[tagging.Key]bool {
	writes, _, _ := w.writes()
	if a := verdict.Of(writes); a != nil {
		return a.Locks
	}
	return nil
}
