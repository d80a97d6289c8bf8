package failover

import (
	"context"
	"errors"
	"iter"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/projection"
)

// watchTotal returns a function that waits until a watcher has yielded cents. It fails on any error or repeated state.
func watchTotal(t *testing.T, pool *pgxpool.Pool) (await func(cents int64)) {
	ctx, cancel := context.WithTimeout(t.Context(), 2*timeout)
	next, stop := iter.Pull2(fromLog.Watch(ctx, pool, "all"))
	t.Cleanup(func() { cancel(); stop() })
	last := int64(-1)
	return func(cents int64) {
		t.Helper()
		for last != cents {
			row, err, _ := next()
			if err != nil && !errors.Is(err, projection.ErrNotFound) || row.Cents == last {
				t.Fatalf("got %d, %v after %d; want %d", row.Cents, err, last, cents)
			}
			last = row.Cents
		}
	}
}

func TestWatchOnStandbyBeginsAtItsToken(t *testing.T) {
	a := newApplication(t)
	standby := a.standby(map[string]string{"recovery_min_apply_delay": "500ms"})
	replica, err := pgxpool.New(t.Context(), standby.URL())
	check(t, err)
	t.Cleanup(replica.Close)
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	next, stop := iter.Pull2(fromLog.Watch(ctx, replica, "all", projection.AtLeast(a.deposit(5, 1))))
	defer stop()
	for want := int64(5); want <= 6; want++ {
		if row, err, _ := next(); row.Cents != want || err != nil {
			t.Fatalf("got %d, %v; want %d", row.Cents, err, want)
		}
		a.deposit(1, 1)
	}
}

func TestWatchIgnoresAStandbyThatIsBehind(t *testing.T) {
	r := newReplicated(t)
	current, lagging := r.standby(nil), r.standby(nil)
	r.wantSums(r.connect(lagging), 1, atLeast(r.deposit(), timeout)...)
	r.pause(lagging)

	// Each connection of this pool serves one call, and the next one goes to the other standby.
	cfg := r.connect(current, lagging).Config()
	var calls atomic.Int64
	cfg.MaxConns, cfg.AfterRelease = 1, func(*pgx.Conn) bool { calls.Add(1); return false }
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	rows := make(chan int64, 100)
	var watching sync.WaitGroup
	defer func() { cancel(); watching.Wait() }()
	watch := r.async.Watch(ctx, livetest.Connect(t, cfg), "all", projection.AtLeast(r.deposit()))
	watching.Go(func() {
		defer close(rows)
		for row, err := range watch {
			if err != nil && ctx.Err() == nil {
				t.Error(err)
			}
			rows <- row.Cents
		}
	})
	for want := int64(2); want <= 4; want++ {
		if got := <-rows; got != want {
			t.Fatalf("got %d, want %d", got, want)
		}
		enough := calls.Load() + 6
		livetest.Eventually(t, "reads on both standbys", func() bool { return calls.Load() >= enough })
		r.deposit()
	}
}

func TestWatchOnStandbyReportsAMissingWorker(t *testing.T) {
	r := newReplicated(t)
	ctx, cancel := context.WithTimeout(t.Context(), 2*timeout)
	defer cancel()
	next, stop := iter.Pull2(r.async.Watch(ctx, r.connect(r.standby(nil)), "all", projection.AtLeast(r.deposit())))
	defer stop()
	if row, err, _ := next(); row.Cents != 1 || err != nil {
		t.Fatalf("got %d, %v; want 1", row.Cents, err)
	}
	r.stop()
	r.deposit()
	if _, err, _ := next(); !errors.As(err, new(*projection.StaleError)) {
		t.Fatalf("got %v, want a StaleError", err)
	}
	r.start(r.async)
	for row, err, _ := next(); row.Cents != 2; row, err, _ = next() {
		check(t, err)
	}
}

func TestWatchFollowsFailoverWithLostCommits(t *testing.T) {
	a := newApplication(t)
	standby := a.standby(nil)
	replica, err := pgxpool.New(t.Context(), standby.URL())
	check(t, err)
	t.Cleanup(replica.Close)
	onPrimary, onStandby := watchTotal(t, a.pool), watchTotal(t, replica)
	onStandby(0)
	a.deposit(5, 1)
	onPrimary(5)
	onStandby(5)

	a.disconnect(standby)
	a.deposit(5, 1000)
	onPrimary(5005)
	a.promote(standby)
	onPrimary(5)
	a.deposit(5, 1)
	onPrimary(10)
	onStandby(10)
}
