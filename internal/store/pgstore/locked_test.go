package pgstore_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// With a single connection, the callback and the hooks read on the connection that holds the locks, while other appends
// wait.
func TestLockedStreamsNeedOneConnection(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	var store *pgstore.Store
	read := 0
	store = openStore(t, pool, pgstore.Config{MaxConns: 1, Inline: livetest.InlineFunc(func(ctx context.Context, _ pgx.Tx, events []eventstore.RecordedEvent) error {
		if ctx.Value(inLockedAppendKey{}) == nil {
			return nil
		}
		for _, err := range store.ReadStream(ctx, events[0].Stream, eventstore.Range{}) {
			if err != nil {
				return err
			}
			read++
		}
		return nil
	})})
	id, c := newStream("s"), newKey()
	mustAppend(t, store, eventstore.To(id, eventstore.NoStream, newEvent("1")))
	others := make(chan error, 4)
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	err := store.WithStreamsLocked(ctx, &c, []eventstore.StreamID{id}, func(ctx context.Context, s eventstore.LockedStreams) error {
		for range cap(others) {
			go func() {
				_, err := store.Append(context.Background(), eventstore.To(id, eventstore.AnyVersion, newEvent("x")))
				others <- err
			}()
		}
		if _, found, err := store.FirstOutcome(ctx, c); found || err != nil {
			return fmt.Errorf("found %t, %w", found, err)
		}
		for _, err := range concurrently(4, func(int) error { // Concurrent reads work too.
			for _, err := range store.ReadStream(ctx, id, eventstore.Range{}) {
				if err != nil {
					return err
				}
			}
			_, err := store.SafeHead(ctx)
			return err
		}) {
			if err != nil {
				return err
			}
		}
		if _, _, err := store.Snapshots().Load(ctx, id, "f", 0); err != nil {
			return err
		}
		_, err := s.AppendOnce(context.WithValue(ctx, inLockedAppendKey{}, true), c, eventstore.Outcome{}, eventstore.To(id, eventstore.Exactly(1), newEvent("2")))
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	for range cap(others) {
		if err := <-others; err != nil {
			t.Error(err)
		}
	}
	if n := len(streamEvents(t, store, id)); n != 6 || read != 2 {
		t.Errorf("got %d events, of which the hook read %d, want 6 and 2", n, read)
	}
	nested := store.WithStreamsLocked(t.Context(), nil, nil, func(ctx context.Context, _ eventstore.LockedStreams) error {
		return store.WithStreamsLocked(ctx, nil, nil, func(context.Context, eventstore.LockedStreams) error { return nil })
	})
	if !errors.Is(nested, eventstore.ErrInvalid) {
		t.Errorf("nested call: got %v, want ErrInvalid", nested)
	}
}

type inLockedAppendKey struct{}

// Two stores lock the same streams in opposite orders.
func TestTwoStoresLockStreams(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	a, pool := freshStore(t, pgstore.Config{MaxConns: 2})
	stores := []*pgstore.Store{a, openStore(t, pool, pgstore.Config{MaxConns: 2})}
	x, y := newStream("x"), newStream("y")
	const callers, rounds = 8, 5
	for i, err := range concurrently(callers, func(i int) error {
		ids := []eventstore.StreamID{x, y}
		if i/2%2 == 1 {
			ids = []eventstore.StreamID{y, x}
		}
		store := stores[i%2]
		for range rounds {
			if err := store.WithStreamsLocked(context.Background(), nil, ids, func(ctx context.Context, s eventstore.LockedStreams) error {
				var v eventstore.Version
				for e, err := range store.ReadStream(ctx, x, eventstore.Range{}) {
					if err != nil {
						return err
					}
					v = e.Version
				}
				_, err := s.Append(ctx, eventstore.To(x, eventstore.Exactly(v), newEvent("1")), eventstore.To(y, eventstore.Exactly(v), newEvent("1")))
				return err
			}); err != nil {
				return err
			}
		}
		return nil
	}) {
		if err != nil {
			t.Errorf("caller %d: %v", i, err)
		}
	}
	if n := len(streamEvents(t, a, x)); n != callers*rounds {
		t.Errorf("got %d events, want one per call", n)
	}
}

// A deadlock with an unrelated transaction and a lock timeout both return ErrBusy.
func TestLockedStreamsReturnErrBusy(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	store, pool := freshStore(t, pgstore.Config{})
	a, b := newStream("a"), newStream("b")
	mustAppend(t, store, eventstore.To(a, eventstore.NoStream, newEvent("1")), eventstore.To(b, eventstore.NoStream, newEvent("1")))
	tx := beginTx(t, pool)
	mustExec(t, tx, `SET LOCAL deadlock_timeout = '1min'`) // Makes the store's transaction the victim.
	mustExec(t, tx, `SELECT FROM daybook.streams WHERE stream_id = $1 FOR UPDATE`, b.String())
	waiting := make(chan error, 1)
	err := store.WithStreamsLocked(t.Context(), nil, []eventstore.StreamID{a}, func(ctx context.Context, s eventstore.LockedStreams) error {
		go func() {
			_, err := tx.Exec(context.Background(), `SELECT FROM daybook.streams WHERE stream_id = $1 FOR UPDATE`, a.String())
			waiting <- err
		}()
		awaitBlocked(t, pool, 1)
		_, err := s.Append(ctx, eventstore.To(b, eventstore.AnyVersion, newEvent("2")))
		return err
	})
	if !errors.Is(err, eventstore.ErrBusy) || !eventstore.IsRetryable(err) {
		t.Errorf("deadlock: %v, want ErrBusy", err)
	}
	if err := <-waiting; err != nil {
		t.Error(err)
	}
	impatient := openStore(t, pool, pgstore.Config{})
	mustExec(t, impatient.Pool(), `SET lock_timeout = '1ms'`)
	ran := false
	err = impatient.WithStreamsLocked(t.Context(), nil, []eventstore.StreamID{a}, func(context.Context, eventstore.LockedStreams) error {
		ran = true
		return nil
	})
	if !errors.Is(err, eventstore.ErrBusy) || ran {
		t.Errorf("lock timeout: got %v, want ErrBusy; callback ran: %t", err, ran)
	}
}

// If the append finds no table partition, the whole call can be retried immediately.
func TestLockedStreamsRetryAfterMissingPartition(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t, pgtest.WithMigrate(postgres.MigrateConfig{RangeSize: 100}))
	store := openStore(t, pool, pgstore.Config{})
	mustExec(t, pool, `SELECT setval('daybook.log_position', 299)`)
	id := newStream("s")
	runs := 0
	for {
		err := store.WithStreamsLocked(t.Context(), nil, []eventstore.StreamID{id}, func(ctx context.Context, s eventstore.LockedStreams) error {
			_, err := s.Append(ctx, eventstore.To(id, eventstore.NoStream, manyEvents(50)...))
			return err
		})
		if runs++; err == nil || runs == 10 {
			break
		}
		if !eventstore.IsRetryable(err) {
			t.Fatal(err)
		}
	}
	if n := len(streamEvents(t, store, id)); n != 50 || runs < 2 {
		t.Errorf("got %d events after %d attempts, want 50 after at least 2", n, runs)
	}
}

// HoldKey uses at most half of the connections. Further keys are held only within the process.
func TestHoldKeyLeavesConnectionsForAppends(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	for _, conns := range []int32{1, 4} {
		store := openStore(t, pool, pgstore.Config{MaxConns: conns})
		var releases []func()
		for i := range 10 {
			c := eventstore.Claim{Scope: fmt.Sprint(conns), Key: fmt.Sprint(i)}
			release, err := store.HoldKey(t.Context(), c)
			if err != nil {
				t.Fatal(err)
			}
			releases = append(releases, release)
			if _, err := store.HoldKey(t.Context(), c); !errors.Is(err, eventstore.ErrInProgress) {
				t.Errorf("%d connections, key %d: got %v, want ErrInProgress", conns, i, err)
			}
		}
		if n := store.Pool().Stat().AcquiredConns(); n != conns/2 {
			t.Errorf("%d of %d connections hold keys, want half", n, conns)
		}
		within(t, testTimeout, "an append", func() { mustAppendOnce(t, store, newKey(), eventstore.Outcome{}) })
		for _, release := range releases {
			release()
			release()
		}
		await(t, "all connections to be released", func() bool { return store.Pool().Stat().AcquiredConns() == 0 }) // Key rotation may still be using one.
		release, err := store.HoldKey(t.Context(), eventstore.Claim{Scope: fmt.Sprint(conns), Key: "9"})
		if err != nil {
			t.Fatal(err)
		}
		release()
	}
}

// Commands that are cancelled at any point leak no connection, lock or goroutine. The test counts goroutines, so it
// cannot run in parallel.
func TestCancelledCommandsLeakNothing(t *testing.T) { //nolint:paralleltest
	pool := pgtest.New(t)
	store := openStore(t, pool, pgstore.Config{MaxConns: 4, KeepKeys: 1000 * time.Hour})
	seed := rand.Uint64()
	t.Logf("seed %d", seed)
	r := rand.New(rand.NewPCG(seed, 3))
	commands := map[string]func(ctx context.Context, c eventstore.Claim, id eventstore.StreamID) error{
		"append": func(ctx context.Context, c eventstore.Claim, id eventstore.StreamID) error {
			_, err := store.AppendOnce(ctx, c, eventstore.Outcome{}, eventstore.To(id, eventstore.NoStream, manyEvents(3)...))
			return err
		},
		"locked": func(ctx context.Context, c eventstore.Claim, id eventstore.StreamID) error {
			return store.WithStreamsLocked(ctx, &c, []eventstore.StreamID{id}, func(ctx context.Context, s eventstore.LockedStreams) error {
				_, err := s.AppendOnce(ctx, c, eventstore.Outcome{}, eventstore.To(id, eventstore.NoStream, manyEvents(3)...))
				return err
			})
		},
		"held": func(ctx context.Context, c eventstore.Claim, id eventstore.StreamID) error {
			release, err := store.HoldKey(ctx, c)
			if err != nil {
				return err
			}
			defer release()
			_, err = store.AppendOnce(ctx, c, eventstore.Outcome{}, eventstore.To(id, eventstore.NoStream, manyEvents(3)...))
			return err
		},
	}
	usual := map[string]time.Duration{}
	for name, command := range commands {
		usual[name] = time.Hour
		for range 10 {
			start := time.Now()
			if err := command(context.Background(), newKey(), newStream("warm")); err != nil {
				t.Fatal(err)
			}
			usual[name] = min(usual[name], time.Since(start))
		}
	}
	goroutinesEnd := livetest.Goroutines(t)
	cancelled := 0
	for range max(testscale.N(200), 60) {
		for name, command := range commands {
			c, id := newKey(), newStream("s")
			ctx, cancel := context.WithTimeout(context.Background(), time.Duration(r.Int64N(int64(usual[name])*3/2)))
			err := command(ctx, c, id)
			cancel()
			if err != nil {
				cancelled++
				if !errors.Is(err, context.DeadlineExceeded) && !errors.Is(err, eventstore.ErrUnconfirmed) {
					t.Errorf("%s: %v", name, err)
				}
			}
			// The events and the outcome are stored together or not at all. An unconfirmed commit may still be in
			// flight.
			await(t, "events and outcome to agree", func() bool {
				_, found, firstErr := store.FirstOutcome(context.Background(), c)
				n := len(streamEvents(t, store, id))
				return firstErr == nil && (n == 3 && found || n == 0 && !found && err != nil)
			})
		}
	}
	if cancelled < 50 {
		t.Errorf("only %d commands were cancelled, too few for a meaningful test", cancelled)
	}
	await(t, "all connections to be released", func() bool { return store.Pool().Stat().AcquiredConns() == 0 })
	await(t, "all locks to be released", func() bool {
		return queryValue[int](t, pool, `SELECT count(*) FROM pg_locks l JOIN pg_database d ON d.oid = l.database AND d.datname = current_database() WHERE locktype = 'advisory'`) == 0
	})
	goroutinesEnd()
}

// Hooks do not see the store's planner settings, even after a read in the same transaction.
func TestLockedStreamsHookDoesNotSeeStoreSettings(t *testing.T) {
	t.Parallel()
	direct := pgtest.New(t)
	for name, pool := range map[string]*pgxpool.Pool{
		"direct": direct,
		"pooler": poolBehindPooler(t, direct, 2, func(c *pgxpool.Config) { c.ConnConfig.DefaultQueryExecMode = pgx.QueryExecModeExec }),
	} {
		var seen string
		store := openStore(t, pool, pgstore.Config{TransactionPooler: name == "pooler", Inline: livetest.InlineFunc(func(ctx context.Context, tx pgx.Tx, _ []eventstore.RecordedEvent) error {
			return tx.QueryRow(ctx, `SELECT concat_ws(' ', current_setting('enable_seqscan'), current_setting('jit'), current_setting('transaction_isolation'))`).Scan(&seen)
		})})
		id, c := newStream("s"), newKey()
		if err := store.WithStreamsLocked(t.Context(), &c, []eventstore.StreamID{id}, func(ctx context.Context, s eventstore.LockedStreams) error {
			if _, _, err := store.Snapshots().Load(ctx, id, "f", 0); err != nil {
				return err
			}
			_, err := s.AppendOnce(ctx, c, eventstore.Outcome{}, eventstore.To(id, eventstore.NoStream, newEvent("1")))
			return err
		}); err != nil {
			t.Fatal(err)
		}
		if want := "on " + queryValue[string](t, pool, `SHOW jit`) + " read committed"; seen != want {
			t.Errorf("%s: inside the hook: got settings %s, want the pool's defaults", name, seen)
		}
		if got := queryValue[string](t, pool, `SELECT current_setting('enable_seqscan')`); got != "on" {
			t.Errorf("%s: afterwards: got enable_seqscan = %s, want on", name, got)
		}
	}
}
