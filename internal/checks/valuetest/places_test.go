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

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/memory"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/eventstore/postgres/postgrestest"
	"github.com/daybook-go/daybook/internal/flow"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/outbox/commands"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/snapshot"
)

// places is a set of places that store values.
type places uint

const (
	event places = 1 << iota
	jsonEvent
	snap
	jsonSnap
	cache
	column   // of a view
	document // inside a view's jsonb column
	sagaState
	command
	outcome

	everywhere = outcome<<1 - 1
	copies     = snap | jsonSnap | cache
	inJSON     = jsonEvent | jsonSnap | document | outcome
	inMsgpack  = event | sagaState | command
)

var placeNames = map[places]string{
	event: "event", jsonEvent: "JSON event", snap: "snapshot", jsonSnap: "JSON snapshot", cache: "cache", column: "view column",
	document: "view document", sagaState: "saga state", command: "command", outcome: "outcome",
}

type tick struct{}

var ticks = eventstore.NewCatalog(eventstore.TypeOf[tick]("tick"))

// world is a database with a running dispatcher, whose one command returns result.
type world struct {
	t     *testing.T
	pool  *pgxpool.Pool
	bus   *bus.Bus
	queue *commands.Queue
	views map[string]string

	mu     sync.Mutex
	result any
}

func newWorld(t *testing.T) *world {
	w := &world{t: t, pool: postgrestest.New(t), bus: bus.New(bus.Config{}), views: map[string]string{}}
	store, err := postgres.New(t.Context(), w.pool, postgres.Config{})
	w.must(err)
	t.Cleanup(store.Close)
	bus.Handle(w.bus, bus.TypeOf[tick]("tick", bus.WithoutKey()), func(context.Context, tick) (bus.Reply, error) {
		w.mu.Lock()
		defer w.mu.Unlock()
		return bus.Reply{Result: w.result}, nil
	})
	w.queue, err = commands.NewQueue(w.pool, commands.QueueConfig{Wake: store.Wake})
	w.must(err)
	dispatcher, err := commands.NewDispatcher(w.pool, commands.Local(store.Outbox()), w.bus, commands.Config{})
	w.must(err)
	livetest.Start(t, dispatcher.Run)
	return w
}

func (w *world) must(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

// through stores v in one place and reads it back. The error is a refusal or a warning that came before anything was
// stored. A failure to read fails the test.
func through[T any](w *world, place places, v T) (back T, err error) {
	defer func() {
		switch p := recover().(type) {
		case nil:
		case string: // constructors refuse a type by panicking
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
		return throughEvent(w, codec, v)
	case snap, jsonSnap, cache:
		return throughAggregate(w, codec, place == cache, v)
	case column:
		return throughView(w, v)
	case document:
		list, err := throughView(w, []T{v})
		if err != nil {
			return back, err
		}
		return list[0], nil
	case sagaState:
		return throughSaga(w, v)
	case command:
		return throughCommand(w, v)
	default:
		err = w.throughOutcome(v, &back)
		return back, err
	}
}

func throughEvent[T any](w *world, codec eventstore.Codec, v T) (back T, err error) {
	catalog := eventstore.NewCatalog(eventstore.TypeOf[T]("value", eventstore.EncodedAs(codec)))
	data, err := catalog.Encode(v)
	if err != nil {
		return back, err
	}
	e, err := eventstore.DecodeAs[T](catalog, eventstore.RecordedEvent{EventData: data})
	w.must(err)
	return e.Payload, nil
}

func throughAggregate[T any](w *world, codec eventstore.Codec, cached bool, v T) (back T, err error) {
	var log bytes.Buffer
	policy, cacheBytes := snapshot.Every(1), 0
	if cached {
		policy, cacheBytes = snapshot.Never, 1<<20
	}
	policy.Codec, policy.Logger = codec, slog.New(slog.NewTextHandler(&log, nil))
	ctx, store, folds := w.t.Context(), memory.New(memory.Config{}), 0
	r := aggregate.NewRepository(store, aggregate.Define("value", func(T, tick) T { folds++; return v }, ticks),
		aggregate.WithSnapshots(store.Snapshots(), policy), aggregate.WithCache(cacheBytes))
	_, err = r.Handle(ctx, "a", func(T) ([]tick, error) { return []tick{{}}, nil })
	w.must(errors.Join(err, r.Snapshots().Drain(ctx)))
	for range 2 { // the first load fills the cache
		folds = 0
		loaded, err := r.Load(ctx, "a")
		w.must(err)
		back = loaded.State
	}
	if folds > 0 {
		return back, errors.New(log.String())
	}
	return back, nil
}

func throughView[T any](w *world, v T) (back T, err error) {
	ctx, typ := w.t.Context(), fmt.Sprintf("%T", v)
	if w.views[typ] == "" {
		w.views[typ] = fmt.Sprint("view", len(w.views))
	}
	view := projection.View[string, T]{
		Name: w.views[typ], Version: 1, Events: ticks, Inline: true,
		Folds: []projection.Fold[string, T]{projection.On(projection.ByStream, func(T, projection.Event[tick]) T { return v })},
	}
	if err := projection.Install(ctx, w.pool, view); err != nil {
		return back, err
	}
	data, err := ticks.Encode(tick{})
	w.must(err)
	e := eventstore.RecordedEvent{EventData: data, Stream: eventstore.NewStreamID("value", "a")}
	inMemory, err := view.Replay(func(yield func(eventstore.RecordedEvent, error) bool) { yield(e, nil) })
	if err != nil {
		return back, err
	}
	w.must(pgx.BeginFunc(ctx, w.pool, func(tx pgx.Tx) error { return projection.Inline(view)(ctx, tx, []eventstore.RecordedEvent{e}) }))
	back, err = view.Get(ctx, w.pool, "a")
	w.must(err)
	if d := diff(inMemory["a"], back); d != "" {
		w.t.Errorf("the next fold's input depends on batch borders (-same batch +next batch):\n%s", d)
	}
	return back, nil
}

func throughSaga[T any](w *world, v T) (back T, err error) {
	parts, err := saga.Define(saga.Process[T]{
		Name: "value", Version: 1, Events: ticks, Start: saga.StartOn(func(saga.Event[tick]) T { return v }),
		Steps: []saga.Step[T]{{Name: "tick", NothingToUndo: "no effect", Send: saga.Send(func(T) (string, tick) { return "a", tick{} })}},
	}).Parts()
	if err != nil {
		return back, err
	}
	data, contentType, progress, err := parts.Machine.Encode(&flow.Instance{Data: v})
	if err != nil {
		return back, err
	}
	var restored flow.Instance
	w.must(parts.Machine.Restore(&restored, data, contentType, progress))
	return restored.Data.(T), nil
}

func throughCommand[T any](w *world, v T) (back T, err error) {
	b := bus.New(bus.Config{})
	bus.Handle(b, bus.TypeOf[T]("value"), func(_ context.Context, c T) (bus.Reply, error) { back = c; return bus.Reply{}, nil })
	c, err := b.Prepare(w.t.Context(), v)
	if err != nil {
		return back, err
	}
	c.Payload = nil // only Data is stored
	_, err = b.Dispatch(w.t.Context(), c)
	w.must(err)
	return back, nil
}

func (w *world) throughOutcome(v, back any) error {
	w.mu.Lock()
	w.result = v
	w.mu.Unlock()
	ctx, cancel := context.WithTimeout(w.t.Context(), livetest.Timeout)
	defer cancel()
	c, err := w.bus.Prepare(ctx, tick{}, bus.InScope("test"))
	w.must(err)
	id, err := w.queue.Enqueue(ctx, c)
	w.must(err)
	var last bus.Operation
	for last, err = range w.queue.Watch(ctx, "test", id) {
		w.must(err)
	}
	if last.Reason != "" {
		return errors.New(last.Reason)
	}
	w.must(json.Unmarshal(last.Result, back))
	return nil
}
