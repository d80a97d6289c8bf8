package projection

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/inner"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
	"github.com/daybook-go/daybook/internal/projection/viewcheck"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/worker/consumer"
	"github.com/daybook-go/daybook/internal/worker/service"
)

// Event is a decoded event as passed to folds and handlers. It is an alias of [eventstore.Event], with these fields:
//
//	Payload    E
//	ID         uuid.UUID
//	Stream     eventstore.StreamID
//	Version    eventstore.Version  // number in the stream, from 1
//	Position   eventstore.Position // position in the log
//	RecordedAt time.Time           // time of the append, in UTC
//	Metadata   eventstore.Metadata
//
// The parts of an [eventstore.Split] event differ only in Payload and ID, and commit together.
type Event[E any] = eventstore.Event[E]

// maxKeys limits the rows that one event may change in one view. This bounds the memory and the locks of a batch.
const maxKeys = 1000

// Fold applies the events of one Go type to the rows of a [View]. Create one with [Of], [By], [On] or [OnEach], or
// those of an aggregate with [StateOf] or [OnAll]. Its functions must be pure, because they run again when a batch is
// retried or the log is replayed.
type Fold[K comparable, S any] struct {
	_       [0]func(K, S) // forbids comparisons, and conversions to a Fold of other types
	untyped *untypedFold
}

// untypedFold is a [Fold] without its type parameters.
type untypedFold struct {
	event reflect.Type
	kind  viewcheck.KeyKind
	// key stores the key of an event in a *K. keys returns the keys of an event as a []K. One of the two is nil.
	key  func(d *decoded, into any)
	keys func(d *decoded) any
	// apply folds an event into a *S. key is the K that keys has returned, or nil.
	apply func(d *decoded, key, state any)
	// keyNeeds and needs are the parts of an event that key or keys, and apply read. A rebuild may lack the others.
	keyNeeds, needs eventlog.Needs

	// Only [StateOf] and [OnAll] set the remaining fields.
	category string // the fold skips the streams of other categories
	catalog  *eventstore.Catalog
	isState  bool  // apply is the aggregate's evolve function
	err      error // an argument was invalid, and no other field is set
}

// wholeEvent is what a function needs that receives an [Event].
const wholeEvent = eventlog.NeedsAll &^ eventlog.NeedsPartition

// newFold returns the core of [By] and [On]. nilEvent is a nil *E, and keyFunc is the application's key function.
func newFold(nilEvent, keyFunc any, keyNeeds, needs eventlog.Needs, key func(*decoded, any), apply func(*decoded, any, any)) *untypedFold {
	kind := viewcheck.KindOf(keyFunc, reflect.TypeFor[untypedFold]().PkgPath())
	f := &untypedFold{event: reflect.TypeOf(nilEvent).Elem(), kind: kind, key: key, apply: apply, keyNeeds: keyNeeds, needs: needs}
	if kind == viewcheck.StreamID { // saves building an Event
		f.key, f.keyNeeds = storeStreamID, 0
	}
	return f
}

// keyOfStream returns a function for the row key that f computes from a stream ID alone. It is nil for [OnEach].
func (f *untypedFold) keyOfStream(keyType reflect.Type) func(eventstore.StreamID) string {
	if f.key == nil {
		return nil
	}
	return func(stream eventstore.StreamID) string {
		key := reflect.New(keyType)
		f.key(&decoded{event: &eventstore.RecordedEvent{Stream: stream}}, key.Interface())
		return fmt.Sprint(key.Elem().Interface())
	}
}

// Of returns a fold that applies each event of type E to the row of its stream. The key is the stream's ID, as with
// [ByStream]. fold returns the row's new state. If the row does not exist, it receives the zero S.
//
//	projection.Of(func(b Balance, e Deposited) Balance { return Balance{b.Cents + e.Cents} })
func Of[S, E any](fold func(S, E) S) Fold[string, S] {
	return Fold[string, S]{untyped: &untypedFold{event: reflect.TypeFor[E](), kind: viewcheck.StreamID, key: storeStreamID, apply: applyPayload(fold)}}
}

// Origin says where and when an event was appended.
type Origin struct {
	Stream eventstore.StreamID
	// RecordedAt is the time of the append, in UTC.
	RecordedAt time.Time
}

// By is like [Of], but the key function selects the row.
func By[K comparable, S, E any](key func(E, Origin) K, fold func(S, E) S) Fold[K, S] {
	return Fold[K, S]{untyped: newFold((*E)(nil), key, eventlog.NeedsTime, 0, func(d *decoded, into any) {
		payload, _ := d.payload.(E) // see [typed]
		*into.(*K) = key(payload, Origin{d.event.Stream, d.event.RecordedAt})
	}, applyPayload(fold))}
}

func applyPayload[S, E any](fold func(S, E) S) func(d *decoded, _, state any) {
	return func(d *decoded, _, state any) {
		s := state.(*S)
		*s = fold(*s, d.payload.(E))
	}
}

// On is like [By], for functions that need more of an event than its payload, such as its time or its metadata. A rebuild
// then reads all columns of the log, which takes longer.
func On[K comparable, S, E any](key func(Event[E]) K, fold func(S, Event[E]) S) Fold[K, S] {
	return Fold[K, S]{untyped: newFold((*E)(nil), key, wholeEvent, wholeEvent,
		func(d *decoded, into any) { *into.(*K) = key(typed[E](d)) },
		func(d *decoded, _, state any) {
			s := state.(*S)
			*s = fold(*s, typed[E](d))
		})}
}

// OnEach returns a fold that applies each event of type E to several rows. The keys function selects up to 1,000 rows.
// If it returns a key twice, fold still runs once for that key, and must apply everything in the event that concerns
// the key.
func OnEach[K comparable, S, E any](keys func(Event[E]) []K, fold func(K, S, Event[E]) S) Fold[K, S] {
	return Fold[K, S]{untyped: &untypedFold{
		event: reflect.TypeFor[E](), keyNeeds: wholeEvent, needs: wholeEvent,
		keys: func(d *decoded) any { return keys(typed[E](d)) },
		apply: func(d *decoded, key, state any) {
			s := state.(*S)
			*s = fold(key.(K), *s, typed[E](d))
		},
	}}
}

// ByStream is a key function for a view with one row per aggregate of a single type. It returns the ID of the event's
// stream, such as "1". The streams order-1 and invoice-1 would share a row, so a view that reads several categories
// with ByStream causes a warning; use [ByStreamName] for it.
func ByStream[E any](e Event[E]) string { return e.Stream.ID }

// ByStreamName is a key function for a view with one row per aggregate of several types. It returns the stream's
// category and ID, such as "order-1".
func ByStreamName[E any](e Event[E]) string { return e.Stream.String() }

// typed returns d as an Event. Folds and handlers are looked up by the type of the payload, so it is an E unless d has
// none. It is not inlined, so that each event type has one copy of it.
//
//go:noinline
func typed[E any](d *decoded) (e Event[E]) {
	r := d.event
	e.Payload, _ = d.payload.(E)
	e.ID = r.ID
	e.Stream = r.Stream
	e.Version = r.Version
	e.Position = r.Position
	e.RecordedAt = r.RecordedAt
	e.Metadata = r.Metadata
	return e
}

type decoder struct {
	catalog *eventstore.Catalog
	handled []string // current type names that have a fold or handler
	names   []string // stored type names that can decode to a handled type, sorted
	// storedIDs leaves the tenant in the stream IDs.
	storedIDs bool
}

func newDecoder[H any](catalog *eventstore.Catalog, byType map[reflect.Type]H, field string) (decoder, error) {
	if catalog == nil {
		return decoder{}, errors.New("field Events: is nil: set the catalog that names the event types")
	}
	var f service.ConfigErrors
	var handled []string
	f.Require(len(byType) > 0, "field %s: is empty: add at least one", field)
	for _, t := range slices.SortedFunc(maps.Keys(byType), func(a, b reflect.Type) int { return cmp.Compare(a.String(), b.String()) }) {
		name, ok := inner.Of(catalog).TypeName(t)
		f.Require(ok, "field %s: event type %s is not in Events: add it to the catalog with eventstore.TypeOf", field, t)
		handled = append(handled, name)
	}
	return decoder{catalog: catalog, handled: handled, names: catalog.StoredTypes(handled...)}, f.Err()
}

// decoded is an event, or one part of a split event.
type decoded struct {
	index   int                       // the index of the stored event in its batch
	event   *eventstore.RecordedEvent // a copy, if it has the ID of a part or a short stream ID
	payload any
}

// decode appends the parts of events[i] to dst. A panic in an unmarshaller or upcaster becomes an error.
func (d *decoder) decode(dst []decoded, events []eventstore.RecordedEvent, i int) (_ []decoded, err error) {
	defer consumer.Recover(&err, "projection: ", "decoding the event")
	e := &events[i]
	if _, ok := slices.BinarySearch(d.names, e.Type); !ok {
		return dst, upcast.CheckReplaced(d.handled, e.Type, e.Metadata.Headers)
	}
	parts, err := d.catalog.DecodeAll(*e)
	e = d.asSeen(e)
	for _, part := range parts {
		if part.ID != e.ID {
			e = new(*e)
			e.ID = part.ID
		}
		dst = append(dst, decoded{i, e, part.Payload})
	}
	return dst, err
}

// asSeen returns e with the stream ID that folds see. It copies e if that differs.
func (d *decoder) asSeen(e *eventstore.RecordedEvent) *eventstore.RecordedEvent {
	if short := e.ShortStream(); short != e.Stream && !d.storedIDs {
		e = new(*e)
		e.Stream = short
	}
	return e
}
