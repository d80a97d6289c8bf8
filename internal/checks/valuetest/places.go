package valuetest

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/memory"
	"github.com/daybook-go/daybook/internal/command/buses"
	"github.com/daybook-go/daybook/internal/command/dispatch"
	"github.com/daybook-go/daybook/internal/projection/projector"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/snapshot"
)

// places is a bit set of the places where Daybook stores a user's value.
type places uint

const (
	event places = 1 << iota
	jsonEvent
	msgpackSnapshot
	// JSONSnapshot is a snapshot with the JSON codec.
	JSONSnapshot
	cache
	column   // a column of a view
	document // a value inside a view's jsonb column
	sagaState
	command
	outcome

	everywhere  = outcome<<1 - 1
	stateCopies = msgpackSnapshot | JSONSnapshot | cache
	inJSON      = jsonEvent | JSONSnapshot | document | outcome
	inMsgpack   = event | sagaState | command
)

var placeNames = map[places]string{
	event: "event", jsonEvent: "JSON event", msgpackSnapshot: "snapshot", JSONSnapshot: "JSON snapshot", cache: "cache", column: "view column",
	document: "view document", sagaState: "saga state", command: "command", outcome: "outcome",
}

type tick struct{}

var ticks = eventstore.NewCatalog(eventstore.TypeOf[tick]("tick"))

// Fixture is a database with a running command dispatcher. Its only command handler returns the result field.
type Fixture struct {
	t     *testing.T
	pool  *pgxpool.Pool
	bus   *bus.Bus
	queue *dispatch.Queue
	views map[string]string

	mu     sync.Mutex
	result any
}

// NewFixture returns a Fixture that ends with the test.
func NewFixture(t *testing.T) *Fixture {
	f := &Fixture{t: t, pool: pgtest.New(t), bus: buses.New(buses.Config{}), views: map[string]string{}}
	store, err := pgstore.New(t.Context(), f.pool, pgstore.Config{})
	f.must(err)
	t.Cleanup(store.Close)
	bus.Handle(f.bus, bus.TypeOf[tick]("tick", bus.WithoutKey()), func(context.Context, tick) (bus.Reply, error) {
		f.mu.Lock()
		defer f.mu.Unlock()
		return bus.Reply{Result: f.result}, nil
	})
	f.queue, err = dispatch.NewQueue(f.pool, dispatch.QueueConfig{Wake: store.Wake})
	f.must(err)
	dispatcher, err := dispatch.NewDispatcher(f.pool, dispatch.Local(store.Outbox()), f.bus, dispatch.Config{})
	f.must(err)
	livetest.Start(t, dispatcher.Run)
	return f
}

func (f *Fixture) must(err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

// roundTrip stores v in one place and reads it back. It returns an error if Daybook rejected the value, or logged a
// warning instead of storing it. If a stored value cannot be read, the test fails.
func roundTrip[T any](f *Fixture, place places, v T) (got T, err error) {
	defer func() {
		switch p := recover().(type) {
		case nil:
		case string: // constructors reject an unsupported type by panicking
			err = errors.New(p)
		default:
			panic(p)
		}
	}()
	codec := eventstore.Msgpack
	if place&inJSON != 0 {
		codec = eventstore.JSON
	}
	switch place {
	case event, jsonEvent:
		return roundTripEvent(f, codec, v)
	case msgpackSnapshot, JSONSnapshot, cache:
		return roundTripAggregate(f, codec, place == cache, v)
	case column:
		return roundTripView(f, v)
	case document:
		list, err := roundTripView(f, []T{v})
		if err != nil {
			return got, err
		}
		return list[0], nil
	case sagaState:
		return roundTripSaga(f, v)
	case command:
		return roundTripCommand(f, v)
	default:
		err = f.roundTripOutcome(v, &got)
		return got, err
	}
}

func roundTripEvent[T any](f *Fixture, codec eventstore.Codec, v T) (got T, err error) {
	catalog := eventstore.NewCatalog(eventstore.TypeOf[T]("value", eventstore.EncodedAs(codec)))
	data, err := catalog.Encode(v)
	if err != nil {
		return got, err
	}
	e, err := eventstore.DecodeAs[T](catalog, eventstore.RecordedEvent{EventData: data})
	f.must(err)
	return e.Payload, nil
}

func roundTripAggregate[T any](f *Fixture, codec eventstore.Codec, cached bool, v T) (got T, err error) {
	var log bytes.Buffer
	policy, cacheBytes := snapshot.Every(1), 0
	if cached {
		policy, cacheBytes = snapshot.Never, 1<<20
	}
	policy.Codec, policy.Logger = codec, slog.New(slog.NewTextHandler(&log, nil))
	ctx, store, folds := f.t.Context(), memory.New(memory.Config{}), 0
	r := aggregate.NewRepository(store, aggregate.Define("value", func(T, tick) T { folds++; return v }, ticks),
		aggregate.WithSnapshots(store.Snapshots(), policy), aggregate.WithCache(cacheBytes))
	_, err = r.Handle(ctx, "a", func(T) ([]tick, error) { return []tick{{}}, nil })
	f.must(errors.Join(err, r.Snapshots().Drain(ctx)))
	for range 2 { // the first load fills the cache
		folds = 0
		loaded, err := r.Load(ctx, "a")
		f.must(err)
		got = loaded.State
	}
	if folds > 0 {
		return got, errors.New(log.String())
	}
	return got, nil
}

func roundTripView[T any](f *Fixture, v T) (got T, err error) {
	ctx, typ := f.t.Context(), fmt.Sprintf("%T", v)
	if f.views[typ] == "" {
		f.views[typ] = fmt.Sprint("view", len(f.views))
	}
	view := projection.View[string, T]{
		Name: f.views[typ], Version: 1, Events: ticks, Inline: true,
		Folds: []projection.Fold[string, T]{projection.On(projection.ByStream, func(T, projection.Event[tick]) T { return v })},
	}
	if err := projector.Install(ctx, f.pool, view); err != nil {
		return got, err
	}
	data, err := ticks.Encode(tick{})
	f.must(err)
	e := eventstore.RecordedEvent{EventData: data, Stream: eventstore.NewStreamID("value", "a")}
	inMemory, err := view.Replay(func(yield func(eventstore.RecordedEvent, error) bool) { yield(e, nil) })
	if err != nil {
		return got, err
	}
	store, err := pgstore.New(ctx, f.pool, pgstore.Config{Inline: projector.ForStore(view)})
	f.must(err)
	defer store.Close()
	_, err = store.Append(ctx, eventstore.To(e.Stream, eventstore.AnyVersion, data))
	f.must(err)
	got, err = view.Get(ctx, f.pool, "a")
	f.must(err)
	if d := diff(inMemory["a"], got); d != "" {
		f.t.Errorf("a fold's input depends on where the batch ends (-same batch +next batch):\n%s", d)
	}
	return got, nil
}

func roundTripSaga[T any](f *Fixture, v T) (got T, err error) {
	parts, err := flow.PartsOf(saga.Define(saga.Process[T]{
		Name: "value", Version: 1, Events: ticks, Start: saga.StartOn(func(saga.Event[tick]) T { return v }),
		Steps: []saga.Step[T]{{Name: "tick", NothingToUndo: "no effect", Do: saga.Send(func(T) (string, tick) { return "a", tick{} })}},
	}))
	if err != nil {
		return got, err
	}
	data, contentType, progress, err := parts.Machine.Encode(&flow.Instance{Data: v})
	if err != nil {
		return got, err
	}
	var restored flow.Instance
	f.must(parts.Machine.Restore(&restored, data, contentType, progress))
	return restored.Data.(T), nil
}

func roundTripCommand[T any](f *Fixture, v T) (got T, err error) {
	b := buses.New(buses.Config{})
	bus.Handle(b, bus.TypeOf[T]("value"), func(_ context.Context, c T) (bus.Reply, error) { got = c; return bus.Reply{}, nil })
	c, err := b.Prepare(f.t.Context(), v)
	if err != nil {
		return got, err
	}
	c.Payload = nil // only Data is stored
	_, err = b.Dispatch(f.t.Context(), c)
	f.must(err)
	return got, nil
}

func (f *Fixture) roundTripOutcome(v, got any) error {
	f.mu.Lock()
	f.result = v
	f.mu.Unlock()
	ctx, cancel := context.WithTimeout(f.t.Context(), livetest.Timeout)
	defer cancel()
	c, err := f.bus.Prepare(ctx, tick{}, bus.InScope("test"))
	f.must(err)
	id, err := f.queue.Enqueue(ctx, c)
	f.must(err)
	var last bus.Operation
	for last, err = range f.queue.Watch(ctx, "test", id) {
		f.must(err)
	}
	if last.Reason != "" {
		return errors.New(last.Reason)
	}
	f.must(json.Unmarshal(last.Result, got))
	return nil
}
