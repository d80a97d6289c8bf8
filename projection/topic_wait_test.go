package projection

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"go.uber.org/goleak"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/messaging/delivery"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// removalCounts returns a view that counts removals, which are on both topics.
func removalCounts(name string) View[string, count] {
	return View[string, count]{Name: name, Version: 1, Events: testEvents, Folds: []Fold[string, count]{On(ByStream, count.removed)}}
}

// A wait succeeds for an event that is not on the projection's topic. The checkpoint advances through the relay's head
// messages or, if the broker is silent, by polling the store.
func TestWaitForEventOutsideTopic(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for name, c := range map[string]struct {
		silence time.Duration
		relay   bool
	}{"heads": {longInterval, true}, "silence": {200 * time.Millisecond, false}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			v := removalCounts("gone")
			w := newTopicFixture(t, v)
			if c.relay {
				w.run(w.relay(w.channel, delivery.Config{}))
			}
			s := w.subscription(w.channel, delivery.SubscriptionConfig{Topic: topicSome, Silence: c.silence})
			w.follow(s, Config{Lease: time.Hour}, v) // no renewal or new term moves the checkpoint
			for n := range int64(5) {                // the view has not handled any event yet
				w.wait(w.append("s", added{n}), v)
			}
			if n := len(rowsOf(w.fixture, v)); n != 0 {
				t.Errorf("got %d rows, want none", n)
			}
			w.wait(w.append("s", removed{7}, added{1}), v)
			if diff := rowsOf(w.fixture, v)["s"]; diff != (count{Sum: -7, Events: 1, Last: 6}) {
				t.Errorf("got row %+v, want only the removal applied", diff)
			}
			if stats := s.Stats(); c.relay && (stats.Silences > 0 || stats.Filled > 0) {
				t.Errorf("got stats %+v, want no reads from the store", stats)
			}
			w.wait(eventstore.Token{}, v)
		})
	}
}

// A handler that waits for its own projection gets an error immediately instead of deadlocking.
func TestTopicWaitInsideHandler(t *testing.T) {
	t.Parallel()
	var w *topicFixture
	var p Projection
	var token atomic.Pointer[eventstore.Token]
	waitErr := make(chan error, 10)
	p = loggingProjection("inside", func(ctx context.Context, _ pgx.Tx, e Event[added]) error {
		if e.Payload.N == 2 {
			waitErr <- NewWaiter(w.pool, WaiterConfig{}).WaitFor(ctx, *token.Load(), p)
		}
		return nil
	})
	w = newTopicFixture(t, p)
	w.run(w.relay(w.channel, delivery.Config{}))
	w.follow(w.subscription(w.channel, delivery.SubscriptionConfig{Silence: longInterval}), Config{}, p)
	first := w.append("s", added{1})
	token.Store(&first)
	w.wait(first, p)
	w.wait(w.append("s", added{2}), p)
	if err := <-waitErr; !errors.Is(err, ErrInsideHandler) {
		t.Errorf("the handler got %v, want ErrInsideHandler", err)
	}
}

// The runner and the relay end their workers in time under load, and leak no goroutine. The test is not parallel,
// because it counts goroutines.
func TestTopicShutdownUnderLoad(t *testing.T) {
	testscale.Long(t)
	watching := loggingProjection("watching", func(ctx context.Context, _ pgx.Tx, _ Event[added]) error {
		timer := time.NewTimer(10 * time.Millisecond)
		defer timer.Stop()
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-timer.C:
			return nil
		}
	})
	entered, release := make(chan struct{}, 1), make(chan struct{})
	stuck := loggingProjection("deaf_handler", func(_ context.Context, _ pgx.Tx, e Event[added]) error {
		select {
		case entered <- struct{}{}:
		default:
		}
		<-release
		return nil
	})
	v := counts("ended_view")
	w := newTopicFixture(t, watching, stuck, v)
	w.append("s", added{1}) // starts the goroutines that live as long as the pool
	before := goleak.IgnoreCurrent()
	ctx, endLoad := context.WithCancel(t.Context())
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		events := make([]any, 20)
		for i := range events {
			events[i] = added{1}
		}
		for ctx.Err() == nil {
			if _, err := w.store.Append(ctx, eventstore.To(stream("s"), eventstore.AnyVersion, encode(t, events...)...)); err != nil && ctx.Err() == nil {
				t.Error(err)
			}
		}
	}()
	for range 3 {
		stopRelay := w.run(w.relay(w.channel, delivery.Config{BatchSize: 20}))
		s := w.subscription(w.channel, delivery.SubscriptionConfig{Buffer: 50})
		stop := w.follow(s, Config{BatchSize: 50}, watching, v)
		was := w.checkpointOf(v.Name)
		livetest.Eventually(t, "the view advances", func() bool { return w.checkpointOf(v.Name) > was && s.Stats().Received > 0 })
		stop() // the relay is still publishing
		stopRelay()
	}

	stopRelay := w.run(w.relay(w.channel, delivery.Config{}))
	running, end := context.WithCancel(t.Context())
	done := make(chan error, 1)
	r := w.runnerOn(w.subscription(w.channel, delivery.SubscriptionConfig{CatchUp: w.store.Log()}), Config{Timeout: time.Hour}, stuck)
	go func() { done <- r.Run(running) }()
	select {
	case <-entered:
	case <-time.After(waitTimeout):
		t.Fatalf("the handler was not called: %+v", r.Health(t.Context()))
	}
	end()
	select {
	case err := <-done:
		if late := mustBe[*ShutdownError](t, err); len(late.Consumers) != 1 {
			t.Errorf("got %v, want one projection", late)
		}
	case <-time.After(waitTimeout):
		t.Fatal("Run did not return")
	}
	close(release)
	stopRelay()
	endLoad()
	<-ended
	if err := goleak.Find(before, ignorePgxReader); err != nil {
		t.Error(err)
	}
	if n := len(loggedValues(w.fixture, "deaf_handler")); n != 0 {
		t.Errorf("the abandoned handler committed %d rows, want none", n)
	}
}
