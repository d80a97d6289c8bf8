package pgstore_test

import (
	"context"
	"encoding/json"
	"errors"
	"strings"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// runStore starts store.Run. stop cancels it and waits for it to return.
func runStore(t testing.TB, store *pgstore.Store) (stop func()) {
	t.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- store.Run(ctx) }()
	stopped := false
	stop = func() {
		if stopped {
			return
		}
		stopped = true
		cancel()
		within(t, testTimeout, "the end of Run", func() {
			if err := <-ended; err != nil {
				t.Errorf("Run: %v", err)
			}
		})
	}
	t.Cleanup(stop)
	return stop
}

func awaitListening(t testing.TB, store *pgstore.Store) {
	t.Helper()
	t.Cleanup(store.NeedNotifications())
	await(t, "the store to listen", store.Listening)
}

// follow reads the log as a consumer does and signals the arrival of each event.
func follow(ctx context.Context, t testing.TB, log *pgstore.Log) <-chan struct{} {
	t.Helper()
	arrived := make(chan struct{}, 1000)
	go func() {
		defer close(arrived)
		var after eventstore.Position
		for {
			page, err := log.ReadPage(ctx, after, eventstore.Filter{}, 100)
			if err != nil {
				if ctx.Err() == nil {
					t.Errorf("read page: %v", err)
				}
				return
			}
			for range page.Events {
				arrived <- struct{}{}
			}
			if page.Through.After(after) {
				after = page.Through
				continue
			}
			if log.Wait(ctx, after) != nil {
				return
			}
		}
	}()
	return arrived
}

// A notification wakes a reader in another process before its next poll.
func TestOtherProcessesAreWoken(t *testing.T) {
	t.Parallel()
	writer, pool := freshStore(t, pgstore.Config{})
	reader := openStore(t, pool, pgstore.Config{})
	runStore(t, writer)
	runStore(t, reader)
	awaitListening(t, reader)
	log := reader.Log()
	var after eventstore.Position
	for range 5 {
		log.PostponePoll(after)
		wakeUps := reader.WakeUps()
		woken := make(chan error, 1)
		go func() { woken <- log.Wait(t.Context(), after) }()
		mustAppend(t, writer, eventstore.To(newStream("s"), eventstore.NoStream, newEvent("1")))
		await(t, "the notification to end the wait", func() bool { return reader.WakeUps() > wakeUps && len(woken) > 0 })
		livetest.Check(t, <-woken)
		await(t, "the event to be read", func() bool {
			page, err := log.ReadPage(t.Context(), after, eventstore.Filter{}, 100)
			livetest.Check(t, err)
			after = page.Through
			return len(page.Events) == 1
		})
	}
}

// Events appended while the listener connection is down still reach the reader.
func TestReaderSurvivesKilledListener(t *testing.T) {
	t.Parallel()
	writer, pool := freshStore(t, pgstore.Config{})
	reader := openStore(t, pool, pgstore.Config{})
	runStore(t, reader)
	awaitListening(t, reader)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	arrived := follow(ctx, t, reader.Log())
	for range 3 {
		const killSQL = `SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity WHERE datname = current_database() AND query LIKE 'LISTEN%'`
		if n := queryValue[int](t, pool, killSQL); n != 1 {
			t.Fatalf("killed %d listeners, want 1", n)
		}
		// The writer is not running and sends no notification, so only polling finds this event.
		mustAppend(t, writer, eventstore.To(newStream("s"), eventstore.NoStream, newEvent("1")))
		within(t, testTimeout, "the arrival of the event", func() { <-arrived })
		await(t, "the store to listen again", func() bool {
			return queryValue[int](t, pool, `SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND query LIKE 'LISTEN%'`) == 1 && reader.Listening()
		})
	}
}

// Notifications only wake readers and are sent outside the append's transaction, so many appends share one.
func TestNotificationsAreCoalesced(t *testing.T) {
	t.Parallel()
	store, pool := freshStore(t, pgstore.Config{})
	listener, err := pool.Acquire(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Release()
	mustExec(t, listener, pgstore.Expand(`LISTEN "daybook_{tag}_hint"`, "daybook"))
	stop := runStore(t, store)
	start := time.Now()
	const writers, each = 8, 40
	for _, err := range concurrently(writers, func(int) error {
		id := newStream("s")
		for i := range each {
			if _, err := store.Append(context.Background(), eventstore.To(id, eventstore.Exactly(eventstore.Version(i)), newEvent("1"))); err != nil {
				return err
			}
		}
		return nil
	}) {
		if err != nil {
			t.Error(err)
		}
	}
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	var took time.Duration
	got := 0
	for {
		n, err := listener.Conn().WaitForNotification(ctx)
		livetest.Check(t, err)
		if n.Payload == "end" {
			break
		}
		if got++; got == 1 { // notifications arrive in order, so "end" follows all of the store's
			stop()
			took = time.Since(start)
			mustExec(t, pool, pgstore.Expand(`NOTIFY "daybook_{tag}_hint", 'end'`, "daybook"))
		}
		if id, hint, _ := strings.Cut(n.Payload, " "); len(id) != 36 || !json.Valid([]byte(hint)) {
			t.Errorf("got notification payload %q, want the store's ID and a hint", n.Payload)
		}
	}
	if most := int(took/(5*time.Millisecond)) + 2; got > most || got >= writers*each {
		t.Errorf("%d notifications for %d appends in %v, want 1 to %d", got, writers*each, took, most)
	}
}

func TestWaitBacksOffAndEndsWithItsContext(t *testing.T) {
	t.Parallel()
	store, _ := freshStore(t, pgstore.Config{})
	log := store.Log()
	start := time.Now()
	var polls []time.Duration
	for range 3 {
		if err := log.Wait(t.Context(), eventstore.Position{}); err != nil {
			t.Fatal(err)
		}
		polls = append(polls, log.Poll())
	}
	if took := time.Since(start); took < 350*time.Millisecond {
		t.Errorf("three waits of 50, 100 and 200 ms took %v", took)
	}
	if polls[0] != 50*time.Millisecond || polls[1] != 100*time.Millisecond || polls[2] != 200*time.Millisecond {
		t.Errorf("got poll intervals %v, want 50ms, 100ms, 200ms", polls)
	}
	// A commit in this process ends the wait at once, and shortens the next.
	result := make(chan error, 1)
	go func() { result <- log.Wait(context.Background(), eventstore.Position{}) }()
	mustAppend(t, store, eventstore.To(newStream("s"), eventstore.NoStream, newEvent("1")))
	if err := <-result; err != nil {
		t.Error(err)
	}
	end := safeHead(t, store)
	if err := log.Wait(t.Context(), eventstore.Position{}); err != nil { // Returns at once, because the known safe head is ahead.
		t.Error(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	go func() { result <- log.Wait(ctx, end) }()
	cancel()
	if err := <-result; !errors.Is(err, context.Canceled) {
		t.Errorf("got %v, want context.Canceled", err)
	}
	if err := log.Wait(ctx, eventstore.Position{}); !errors.Is(err, context.Canceled) {
		t.Errorf("cancelled context: got %v, want context.Canceled", err)
	}
}

// The test inspects every goroutine of the process, so it cannot run in parallel.
func TestRunStopsPromptlyWithoutLeaks(t *testing.T) { //nolint:paralleltest
	pool := pgtest.New(t)
	_ = queryValue[int](t, pool, `SELECT 1`)
	existing := goleak.IgnoreCurrent()
	store, err := pgstore.New(t.Context(), pool, pgstore.Config{})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- store.Run(ctx) }()
	awaitListening(t, store)
	load := make(chan error, 1)
	go func() {
		for {
			_, err := store.Append(ctx, eventstore.To(newStream("s"), eventstore.NoStream, newEvent("1")))
			if err != nil {
				load <- err
				return
			}
		}
	}()
	await(t, "some load", func() bool { return queryValue[int](t, pool, `SELECT count(*) FROM daybook.events`) > 10 })
	cancel()
	within(t, testTimeout, "stopping under load", func() {
		if err := store.WatchHead(ctx, time.Hour, time.Hour); err != nil { // this task of Run must not finish its pause
			t.Errorf("WatchHead: %v", err)
		}
		if err := <-ended; err != nil {
			t.Errorf("Run: %v", err)
		}
		if err := <-load; !errors.Is(err, context.Canceled) {
			t.Errorf("append: %v", err)
		}
		store.Close()
	})
	// pgx starts a background reader on a pool connection after a slow write.
	goleak.VerifyNone(t, existing, goleak.IgnoreAnyFunction("github.com/jackc/pgx/v5/pgconn/internal/bgreader.(*BGReader).bgRead"))
}

// A caller that interrupts Wait repeatedly still reaches the poll time, because the interval does not restart.
func TestInterruptedWaitsStillReachPollTime(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	store, _ := freshStore(t, pgstore.Config{})
	log := store.Log()
	for round := range 4 { // 50, 100, 200, 400 ms
		pieces := 0
		for pieces = 1; ; pieces++ {
			ctx, cancel := context.WithTimeout(t.Context(), 5*time.Millisecond)
			err := log.Wait(ctx, eventstore.Position{})
			cancel()
			if err == nil {
				break
			}
			if pieces > 2000 {
				t.Fatalf("round %d: Wait never reached the poll time", round)
			}
		}
	}
}
