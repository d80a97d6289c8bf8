package delivery

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"github.com/jackc/pgx/v5/pgxpool"
	"go.uber.org/goleak"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox"
)

// A failed message is retried before its successors, and does not delay other partitions.
func TestRelayRetriesBeforeSuccessors(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newRelayFixture(t)
	var failed atomic.Bool
	b := &recordingBroker{before: func(_ string, got outbox.Received) error {
		if got.Partition == 3 && got.Kind != outbox.KindHead && failed.CompareAndSwap(false, true) {
			return errors.New("temporary broker failure")
		}
		return nil
	}}
	for range 5 {
		w.send(1, "t", 3)
		w.send(1, "t", 4)
	}
	w.start(w.relay(b, Config{}))
	w.waitPublished()
	if n := checkChains(t, b.all()); n != 10 || !failed.Load() {
		t.Errorf("%d messages arrived, want 10; a publish failed: %v, want true", n, failed.Load())
	}
}

// Events and messages, on several topics and partitions, arrive once and in order, each linked to the one before it.
func TestRelayPublishesEverything(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newRelayFixture(t)
	w.preventCleanup()
	for i := range 40 {
		w.append("routed", fmt.Sprint("s", i%7), 1+i%5)
		w.append("foreign", "f", 2)
		w.send(1+i%3, []string{"t", "u"}[i%2], i%9)
	}
	b := &recordingBroker{}
	w.start(w.relay(b, Config{BatchSize: 13, Lanes: 3}))
	for i := range 40 {
		w.append("routed", fmt.Sprint("s", i%7), 1+i%5)
	}
	w.waitPublished()
	if got, want := checkChains(t, b.all()), w.storedCount(); got != want || want == 0 {
		t.Errorf("%d messages arrived, want %d", got, want)
	}
}

// Messages arrive in order through Watermill's Go channel when it waits for acknowledgements.
func TestRelayThroughGoChannel(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newRelayFixture(t)
	w.preventCleanup()
	channel := gochannel.NewGoChannel(gochannel.Config{BlockPublishUntilSubscriberAck: true}, nil)
	defer func() {
		if err := channel.Close(); err != nil {
			t.Error(err)
		}
	}()
	b := &recordingBroker{}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var listening sync.WaitGroup
	defer listening.Wait()
	defer cancel()
	for _, topic := range []string{"events", "t"} {
		messages, err := channel.Subscribe(ctx, topic)
		if err != nil {
			t.Fatal(err)
		}
		listening.Go(func() {
			for m := range messages {
				if err := b.Publish(topic, m); err != nil {
					t.Error(err)
				}
				m.Ack()
			}
		})
	}
	stop := w.start(w.relay(channel, Config{BatchSize: 7}))
	for i := range 30 {
		w.append("routed", fmt.Sprint("s", i%7), 1+i%5)
		w.send(1, "t", i%5)
	}
	w.waitPublished()
	stop()
	if got, want := checkChains(t, b.all()), w.storedCount(); got != want {
		t.Errorf("%d messages arrived, want %d", got, want)
	}
}

// Enqueue does not wake the relay, so an idle relay finds the message at its next poll.
func TestRelayPolls(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newRelayFixture(t)
	b := &recordingBroker{}
	w.start(w.relay(b, Config{Lease: time.Hour})) // no renewal or new term finds the message
	w.send(1, "t", 0)
	w.waitPublished()
	for range 3 {
		<-time.After(300 * time.Millisecond) // let the polling back off
		tx, err := w.pool.Begin(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if err := outbox.Enqueue(t.Context(), tx, outbox.Message{Topic: "t", Key: "k", Type: "mail.send", Data: []byte("hello")}); err != nil {
			t.Fatal(err)
		}
		before := len(b.messages())
		if err := tx.Commit(t.Context()); err != nil {
			t.Fatal(err)
		}
		livetest.Eventually(t, "the message arrives", func() bool { return len(b.messages()) > before })
	}
}

// The relay waits out errors and panics of the publisher. Health reports them, and the log omits the payload.
func TestRelayWaitsForTheBroker(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for name, fail := range map[string]func() error{
		"error": func() error { return errors.New("no route to the broker") },
		"panic": func() error { panic("no route to the broker") },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newRelayFixture(t)
			var down, recovering atomic.Bool
			b := &recordingBroker{before: func(_ string, got outbox.Received) error {
				// One case recovers at the relay's probe, the other at the message itself.
				if recovering.Load() && got.Kind == map[string]outbox.Kind{"error": outbox.KindMessage, "panic": outbox.KindSkip}[name] {
					down.Store(false)
				}
				if down.Load() && got.Kind != outbox.KindHead {
					return fail()
				}
				return nil
			}}
			var lines logBuffer
			r := w.relay(b, Config{Logger: lines.logger()})
			if h := r.Health(t.Context()); h.Ready || h.State != "not running" {
				t.Errorf("health before Run: got %+v, want not running", h)
			}
			w.start(r)
			w.send(1, "t", 5)
			w.waitPublished()
			livetest.Eventually(t, "the relay is running without a reason", func() bool {
				h := r.Health(t.Context())
				return h.Ready && h.State == "running" && h.Reason == ""
			})
			down.Store(true)
			w.exec(`WITH n AS (SELECT nextval('daybook.log_position') AS p)
				INSERT INTO daybook.outbox (first_position, last_position, partition, topic, key, id, type, content_type, data)
				SELECT p, p, 5, 't', 'k', gen_random_uuid(), 'test.secret', 'text/plain', 'payload-secret' FROM n`)
			position := w.head()
			livetest.Eventually(t, "health reports the third attempt", func() bool { h := r.Health(t.Context()); return !h.Ready && strings.Contains(h.Reason, "attempt 3") })
			h := r.Health(t.Context())
			for _, want := range []string{`topic "t"`, fmt.Sprintf("position %d ", position), "no route to the broker"} {
				if !strings.Contains(h.Reason, want) {
					t.Errorf("the reason does not name %s: %s", want, h.Reason)
				}
			}
			if h.State != "waiting" || h.Since.IsZero() {
				t.Errorf("got health %+v, want waiting", h)
			}
			recovering.Store(true)
			w.waitPublished()
			livetest.Eventually(t, "health is ready", func() bool { return r.Health(t.Context()).Ready })
			if n := checkChains(t, b.all()); n != 2 {
				t.Errorf("%d messages arrived, want 2", n)
			}
			if text := lines.String(); strings.Contains(text, "payload-secret") || !strings.Contains(text, "waits for the broker") {
				t.Errorf("want a log with the outage and without the payload, got:\n%s", text)
			}
		})
	}
}

// While Publish blocks, the relay has no open transaction and keeps its lease, and no other relay publishes.
func TestRelayHoldsNoTransaction(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newRelayFixture(t, pgtest.WithPoolConfig(func(c *pgxpool.Config) {
		c.ConnConfig.RuntimeParams["application_name"] = "relay"
	}))
	entered, release := make(chan struct{}, 100), make(chan struct{})
	b := &recordingBroker{before: func(string, outbox.Received) error {
		entered <- struct{}{}
		<-release
		return nil
	}}
	const lease = 3 * time.Second // one slow renewal must not lose it
	w.start(w.relay(b, Config{Lease: lease, Lanes: 2}))
	w.start(w.relay(b, Config{Lease: lease, Lanes: 2}))
	w.waitBalanced(2)
	w.send(5, "t", 1)
	<-entered
	watcher, err := pgxpool.New(t.Context(), w.pool.Config().ConnString())
	if err != nil {
		t.Fatal(err)
	}
	defer watcher.Close()
	blockedAt := livetest.QueryValue[time.Time](t, watcher, "SELECT clock_timestamp()")
	type snapshot struct {
		Open    int // transactions that were already open when the broker blocked
		Expires time.Time
		Epoch   int64
	}
	observe := func() (s snapshot) {
		t.Helper()
		err := watcher.QueryRow(t.Context(), `
			SELECT (SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND application_name = 'relay'
			         AND xact_start < $1)::int, expires_at, epoch
			  FROM daybook.segments WHERE consumer = 'outbox-relay' AND segment = 0`, blockedAt).Scan(&s.Open, &s.Expires, &s.Epoch)
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	first := observe()
	livetest.Eventually(t, "the lease is renewed for three times its duration", func() bool {
		return observe().Expires.Sub(first.Expires) > 3*lease
	})
	last := observe()
	if last.Open > 0 {
		t.Errorf("%d transactions of the relay stay open while the broker blocks", last.Open)
	}
	if last.Epoch != first.Epoch {
		t.Errorf("the lease was lost: epoch %d became %d", first.Epoch, last.Epoch)
	}
	if len(entered) > 0 {
		t.Error("a second message of the partition is being published")
	}
	close(release)
	w.waitPublished()
	if n := checkChains(t, b.all()); n != 5 {
		t.Errorf("%d messages arrived, want 5", n)
	}
}

// A relay that takes over continues the chains of its predecessor.
func TestRelayTailsSurviveTakeover(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newRelayFixture(t)
	b := &recordingBroker{}
	for round := range 4 {
		stop := w.start(w.relay(b, Config{}))
		w.send(2, "t", 1)
		w.send(1, "u", round)
		w.waitPublished()
		stop()
	}
	if n := checkWithDuplicates(t, b.all()); n != 12 || len(b.messages()) != 12 {
		t.Errorf("%d messages arrived, %d different, want 12", len(b.messages()), n)
	}
}

// Under load, Run ends its workers in time, so it returns nil. It leaks no goroutine. The test counts goroutines, so it
// is not parallel.
func TestRelayShutdownUnderLoad(t *testing.T) {
	testscale.Long(t)
	w := newRelayFixture(t)
	w.preventCleanup()
	w.send(1, "t", 0)
	before := goleak.IgnoreCurrent()
	ctx, end := context.WithCancel(t.Context())
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		for i := 0; ctx.Err() == nil; i++ {
			if _, err := w.pool.Exec(ctx, relaySendSQL, 20, "t", i%8); err != nil && ctx.Err() == nil {
				t.Error(err)
			}
		}
	}()
	b := &recordingBroker{}
	for range 5 {
		stop := w.start(w.relay(b, Config{BatchSize: 50}))
		from := w.checkpoint()
		livetest.Eventually(t, "the checkpoint advances", func() bool { return w.checkpoint() > from })
		stop()
		if owner := relayQuery[string](w, "SELECT string_agg(owner, '') FROM daybook.segments WHERE consumer = 'outbox-relay'"); owner != "" {
			t.Errorf("the lease is still held by %q after the stop", owner)
		}
	}
	end()
	<-ended
	// pgx starts a background reader on a pooled connection after a slow write.
	if err := goleak.Find(before, goleak.IgnoreAnyFunction("github.com/jackc/pgx/v5/pgconn/internal/bgreader.(*BGReader).bgRead")); err != nil {
		t.Error(err)
	}
	w.start(w.relay(b, Config{}))
	w.waitPublished()
	if got, want := checkWithDuplicates(t, b.all()), w.storedCount(); got != want {
		t.Errorf("%d messages arrived, want %d", got, want)
	}
}

// A publisher that ignores cancellation cannot block Run, or move the checkpoint afterwards.
func TestRelayShutdownWithHungPublisher(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newRelayFixture(t)
	entered, release := make(chan struct{}), make(chan struct{})
	var first atomic.Bool
	b := &recordingBroker{before: func(string, outbox.Received) error {
		if first.CompareAndSwap(false, true) {
			close(entered)
			<-release
		}
		return nil
	}}
	w.send(3, "t", 1)
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	r := w.relay(b, Config{Lease: 500 * time.Millisecond})
	go func() { done <- r.Run(ctx) }()
	<-entered
	cancel()
	select {
	case err := <-done:
		var late *outbox.ShutdownError
		if !errors.As(err, &late) || !strings.Contains(err.Error(), relayName) {
			t.Errorf("Run returned %v, want a ShutdownError", err)
		}
	case <-time.After(relayTimeout):
		t.Fatal("Run did not return")
	}
	close(release)
	if c := w.checkpoint(); c != 0 {
		t.Errorf("got checkpoint %d, want 0", c)
	}
	w.start(w.relay(b, Config{}))
	w.waitPublished()
	if n := checkWithDuplicates(t, b.all()); n != 3 {
		t.Errorf("%d messages arrived, want 3", n)
	}
}

// Stopping the relay cancels the context of its messages, so that a publisher can return in time.
func TestRelayShutdownCancelsPublish(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newRelayFixture(t)
	entered := make(chan struct{})
	w.send(1, "t", 1)
	stop := w.start(w.relay(waitingBroker{entered}, Config{Lease: time.Hour}))
	<-entered
	stop()
	if owner := relayQuery[string](w, "SELECT string_agg(owner, '') FROM daybook.segments WHERE consumer = 'outbox-relay'"); owner != "" || w.checkpoint() != 0 {
		t.Errorf("got lease owner %q and checkpoint %d, want none and 0", owner, w.checkpoint())
	}
}

// waitingBroker blocks until the message's context ends.
type waitingBroker struct{ entered chan struct{} }

func (b waitingBroker) Publish(_ string, messages ...*message.Message) error {
	ctx := messages[0].Context()
	select {
	case b.entered <- struct{}{}:
	case <-ctx.Done():
	}
	<-ctx.Done()
	return ctx.Err()
}

func (waitingBroker) Close() error { return nil }

func TestRelayRunTwice(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newRelayFixture(t)
	b := &recordingBroker{}
	r := w.relay(b, Config{})
	stop := w.start(r)
	w.send(1, "t", 0)
	w.waitPublished()
	if err := r.Run(t.Context()); err == nil || !strings.Contains(err.Error(), "runs already") {
		t.Errorf("a second Run returned %v, want an error", err)
	}
	stop()
	stop = w.start(r) // Run may be called again after it has returned
	w.send(1, "t", 0)
	w.waitPublished()
	stop()
	if n := checkWithDuplicates(t, b.all()); n != 2 {
		t.Errorf("%d messages arrived, want 2", n)
	}
}

func TestRelayConfig(t *testing.T) {
	t.Parallel()
	_, err := NewRelay(nil, nil, nil, Config{
		Lease: 1, BatchSize: -1, Lanes: -1, HeadEvery: -1, Retention: -1, CleanEvery: -1,
	})
	for _, want := range []string{
		"Config.Lease", "Config.BatchSize", "Config.Lanes", "Config.HeadEvery",
		"Config.Retention", "Config.CleanEvery",
	} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("the error does not name %s: %v", want, err)
		}
	}
}

func TestRelayWithoutTables(t *testing.T) {
	t.Parallel()
	w := newRelayFixture(t)
	r := w.relay(&recordingBroker{}, Config{})
	var missing *outbox.NotInstalledError
	w.exec("DROP TABLE daybook.outbox_tails")
	if err := r.Run(t.Context()); !errors.As(err, &missing) || missing.Missing != "table outbox_tails" {
		t.Errorf("Run returned %v, want a NotInstalledError", err)
	}
}

// A change of the store's epoch stops the relay, and Health gives the remedy.
func TestRelayStopsOnEpochChange(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newRelayFixture(t)
	b := &recordingBroker{}
	r := w.relay(b, Config{})
	w.start(r)
	w.send(1, "t", 0)
	w.waitPublished()
	w.exec("UPDATE daybook.store SET epoch = gen_random_uuid()")
	livetest.Eventually(t, "the relay stops", func() bool {
		h := r.Health(t.Context())
		return !h.Ready && h.State == "stopped" && strings.Contains(h.Reason, "restart the program")
	})
}
