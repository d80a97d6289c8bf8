package failover

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/projection/projector"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgserver"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/projection/admin"
	"github.com/daybook-go/daybook/projection/window"
)

// replicated is a store with an asynchronous view, an inline view and a window, each of which sums all deposits.
type replicated struct {
	*cluster
	store         *pgstore.Store
	async, inline projection.View[string, balance]
	window        *window.View[balance]
	stop          func()
}

func newReplicated(t *testing.T) *replicated {
	r := &replicated{cluster: newCluster(t), async: total("async"), inline: total("inline")}
	r.inline.Inline = true
	r.window = window.New(window.Config[balance]{
		Name: "windowed", Version: 1, Events: catalog, Windows: window.Tumbling(time.Hour),
		Folds: []window.Fold[balance]{window.On(
			func(projection.Event[deposited]) (string, time.Time) { return "all", time.Unix(1e9, 0) },
			func(b balance, e projection.Event[deposited]) (balance, error) { return b.evolve(e.Payload), nil })},
	})
	check(t, projector.Install(t.Context(), r.pool, r.async, r.inline, r.window))
	r.start(r.async, r.window)
	return r
}

func (r *replicated) start(views ...projection.Definition) {
	log := slog.New(slog.DiscardHandler)
	r.store = livetest.Store(r.t, r.pool, pgstore.Config{Inline: projector.ForStore(r.inline), Logger: log})
	runner, err := projector.NewRunner(r.pool, r.store.Log(), projection.Config{Lease: lease, Logger: log}, views...)
	check(r.t, err)
	r.stop = livetest.Start(r.t, runner.Run)
}

func (r *replicated) oneCent(id string) eventstore.Write {
	event, err := catalog.Encode(deposited{1})
	check(r.t, err)
	return eventstore.To(eventstore.StreamID{Category: "account", ID: id}, eventstore.AnyVersion, event)
}

func (r *replicated) deposit() eventstore.Token {
	result, err := r.store.Append(r.t.Context(), r.oneCent("a"))
	check(r.t, err)
	return result.Token
}

// connect returns a pool whose connections go to the servers in turn.
func (r *replicated) connect(servers ...*pgserver.Server) *pgxpool.Pool {
	cfg := r.pool.Config()
	var dials atomic.Int64
	cfg.MaxConns, cfg.ShouldPing = 4, nil
	cfg.ConnConfig.DialFunc = func(ctx context.Context, network, _ string) (net.Conn, error) {
		u, err := url.Parse(servers[int(dials.Add(1))%len(servers)].URL())
		if err != nil {
			return nil, err
		}
		return new(net.Dialer).DialContext(ctx, network, u.Host)
	}
	return livetest.Connect(r.t, cfg)
}

// pause lets a standby catch up, and then pauses its replay.
func (r *replicated) pause(standby *pgserver.Server) (resume func()) {
	r.await(standby, "pg_last_wal_replay_lsn() >= '"+r.exec(r.primary.Load(), "SELECT pg_current_wal_flush_lsn()")+"'")
	r.exec(standby, "SELECT pg_wal_replay_pause()")
	r.await(standby, "pg_get_wal_replay_pause_state() = 'paused'")
	return func() { r.exec(standby, "SELECT pg_wal_replay_resume()") }
}

type sumReader func(db projection.Querier, opts ...projection.ReadOption) (int64, error)

func (r *replicated) get(v projection.View[string, balance]) sumReader {
	return func(db projection.Querier, opts ...projection.ReadOption) (int64, error) {
		row, err := v.Get(r.t.Context(), db, "all", opts...)
		return row.Cents, err
	}
}

func (r *replicated) readers() map[string]sumReader {
	ctx := r.t.Context()
	return map[string]sumReader{
		"Get": r.get(r.async), "inline Get": r.get(r.inline),
		"Find": func(db projection.Querier, opts ...projection.ReadOption) (sum int64, _ error) {
			page, err := r.async.Find(ctx, db, projection.Query{Where: map[string]any{"key": projection.Prefix("a")}}, opts...)
			for _, row := range page.Rows {
				sum += row.State.Cents
			}
			return sum, err
		},
		"Sum": func(db projection.Querier, opts ...projection.ReadOption) (sum int64, _ error) {
			err := r.async.Sum(ctx, db, projection.Query{}, "cents", &sum, opts...)
			return sum, err
		},
		"inline All": func(db projection.Querier, opts ...projection.ReadOption) (int64, error) {
			for row, err := range r.inline.All(ctx, db, opts...) {
				return row.State.Cents, err
			}
			return 0, nil
		},
		"window Find": func(db projection.Querier, opts ...projection.ReadOption) (sum int64, _ error) {
			rows, _, err := r.window.Find(ctx, db, projection.Query{
				Where: map[string]any{"cents": projection.Range{Above: 0}}, OrderBy: []string{"key", "-window_start"},
			}, opts...)
			for _, row := range rows {
				sum += row.Value.Cents
			}
			return sum, err
		},
	}
}

func atLeast(token eventstore.Token, d time.Duration) []projection.ReadOption {
	return []projection.ReadOption{projection.AtLeast(token), projection.Within(d)}
}

func (r *replicated) wantSums(db projection.Querier, want int64, opts ...projection.ReadOption) {
	r.t.Helper()
	for name, read := range r.readers() {
		if got, err := read(db, opts...); got != want || err != nil {
			r.t.Errorf("%s: got %d, %v; want %d", name, got, err, want)
		}
	}
}

// wantBehind reads with a short timeout, until one read has polled the server in time.
func (r *replicated) wantBehind(read sumReader, db projection.Querier, token eventstore.Token) {
	r.t.Helper()
	livetest.Eventually(r.t, "a timeout that names the standby", func() bool {
		got, err := read(db, atLeast(token, 50*time.Millisecond)...)
		stale, ok := errors.AsType[*projection.StaleError](err)
		if !ok || !errors.Is(err, context.DeadlineExceeded) {
			r.t.Fatalf("got %d, %v; want a StaleError", got, err)
		}
		return stale.Standby && strings.Contains(err.Error(), "the replica is behind")
	})
}

// wantWait checks that the reads are behind, calls release while they wait, and compares their results with want.
func (r *replicated) wantWait(reads map[string]sumReader, db projection.Querier, token eventstore.Token, release func(), want int64, wantErr error) {
	r.t.Helper()
	var wg sync.WaitGroup
	defer wg.Wait()
	for name, read := range reads {
		wg.Go(func() {
			if got, err := read(db, atLeast(token, timeout)...); got != want || !errors.Is(err, wantErr) {
				r.t.Errorf("%s: got %d, %v; want %d, %v", name, got, err, want, wantErr)
			}
		})
	}
	for _, read := range reads {
		r.wantBehind(read, db, token)
	}
	release()
}

// alternating sends each query to the next pool, as a proxy that routes statements does.
type alternating struct {
	pools []*pgxpool.Pool
	next  int
}

func (a *alternating) Query(ctx context.Context, sql string, args ...any) (pgx.Rows, error) {
	a.next++
	return a.pools[a.next%len(a.pools)].Query(ctx, sql, args...)
}

func TestStandbyWaitsForReplay(t *testing.T) {
	r := newReplicated(t)
	standby := r.standby(nil)
	db := r.connect(standby)
	r.wantSums(db, 1, atLeast(r.deposit(), timeout)...)

	resume := r.pause(standby)
	token := r.deposit()
	r.wantSums(r.pool, 2, atLeast(token, timeout)...)
	r.wantSums(db, 1)
	r.wantSums(db, 1, append(atLeast(token, 20*time.Millisecond), projection.Lenient())...)
	r.wantWait(r.readers(), db, token, resume, 2, nil)

	t.Log("a projection that the standby still sees as paused")
	projections := admin.New(r.pool, "")
	check(t, projections.Pause(t.Context(), "async", 1))
	token = r.deposit()
	if _, err := r.get(r.async)(db, atLeast(token, timeout)...); !errors.As(err, new(*projection.StoppedError)) || errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("got %v, want a StoppedError before the timeout", err)
	}
	resume = r.pause(standby)
	check(t, projections.Resume(t.Context(), "async", 1))
	token = r.deposit()
	r.wantWait(map[string]sumReader{"Get": r.get(r.async)}, db, token, resume, 4, nil)

	t.Log("a projection and a version that were installed after the token's write")
	resume = r.pause(standby)
	added, next := total("added"), total("async")
	next.Version = 2
	r.stop()
	check(t, projector.Install(t.Context(), r.pool, added, next))
	r.async = next
	r.start(added, next, r.window)
	r.await(standby, "pg_last_wal_receive_lsn() > pg_last_wal_replay_lsn()")
	r.wantWait(map[string]sumReader{"added": r.get(added), "next": r.get(next)}, db, token, resume, 4, nil)

	t.Log("a new epoch")
	r.stop()
	resume = r.pause(standby)
	owner, err := pgxpool.New(t.Context(), r.primary.Load().URL())
	check(t, err)
	defer owner.Close()
	_, err = pgstore.SetEpoch(t.Context(), owner, "", pgstore.EpochNew)
	check(t, err)
	r.start(next, r.window)
	r.wantWait(r.readers(), db, r.deposit(), resume, 5, nil)
	if _, err := r.get(next)(db, atLeast(token, timeout)...); !errors.Is(err, eventstore.ErrHistory) {
		t.Errorf("with a token of the old epoch: got %v, want ErrHistory", err)
	}
}

// The standby has the token's position, but lacks a lower one that committed later.
func TestStandbyWaitsForCommitsOutOfOrder(t *testing.T) {
	r := &replicated{cluster: newCluster(t), inline: projection.View[string, balance]{
		Name: "inline", Version: 1, Events: catalog, Inline: true,
		Folds: []projection.Fold[string, balance]{projection.On(projection.ByStream,
			func(b balance, e projection.Event[deposited]) balance { return b.evolve(e.Payload) })},
	}}
	check(t, projector.Install(t.Context(), r.pool, r.inline))
	r.store = livetest.Store(t, r.pool, pgstore.Config{Inline: projector.ForStore(r.inline)})
	standby := r.standby(nil)
	tx, err := r.pool.Begin(t.Context())
	check(t, err)
	defer tx.Rollback(t.Context())
	_, err = livetest.InTx(r.store, tx).Append(t.Context(), r.oneCent("all"))
	check(t, err)
	r.deposit()
	resume := r.pause(standby)
	check(t, tx.Commit(t.Context()))
	head, err := r.store.HeadToken(t.Context())
	check(t, err)
	r.wantWait(map[string]sumReader{"Get": r.get(r.inline)}, r.connect(standby), head, resume, 1, nil)
}

func TestCheckAndRowComeFromOneServer(t *testing.T) {
	r := newReplicated(t)
	standby := r.standby(nil)
	lagging := r.connect(standby)
	r.wantSums(lagging, 1, atLeast(r.deposit(), timeout)...)
	r.pause(standby)
	token := r.deposit()
	r.wantSums(r.pool, 2, atLeast(token, timeout)...)

	// Each connection of this pool serves one call, and the next one goes to the other server.
	cfg := r.connect(standby, r.primary.Load()).Config()
	cfg.MaxConns, cfg.AfterRelease = 1, func(*pgx.Conn) bool { return false }
	r.wantSums(livetest.Connect(t, cfg), 2, atLeast(token, timeout)...)

	r.wantSums(&alternating{pools: []*pgxpool.Pool{lagging, r.pool, lagging, r.pool, r.pool}}, 2, atLeast(token, timeout)...)
	got, err := r.get(r.async)(&alternating{pools: []*pgxpool.Pool{lagging, r.pool}}, atLeast(token, timeout)...)
	if !errors.Is(err, eventstore.ErrUnavailable) {
		t.Errorf("with every read on the lagging server: got %d, %v; want ErrUnavailable", got, err)
	}
}

func TestStandbyRepeatsReadAfterRecoveryConflict(t *testing.T) {
	r := newReplicated(t)
	standby := r.standby(map[string]string{"max_standby_streaming_delay": "0"})
	db, token := r.connect(standby), r.deposit()
	r.wantSums(db, 1, atLeast(token, timeout)...)
	r.stop()
	// The policy makes a read wait for an advisory lock while it holds its lock on the table.
	r.exec(r.primary.Load(), `ALTER TABLE readmodels.async_v1 ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
		CREATE POLICY slow ON readmodels.async_v1 USING (pg_advisory_xact_lock_shared(7) IS NOT NULL)`)
	r.pause(standby)()
	holder, err := pgx.Connect(t.Context(), standby.URL())
	check(t, err)
	defer holder.Close(t.Context())
	livetest.Exec(t, holder, "SELECT pg_advisory_lock(7)")

	var wg sync.WaitGroup
	for _, opts := range [][]projection.ReadOption{nil, atLeast(token, timeout)} {
		wg.Go(func() {
			if got, err := r.get(r.async)(db, opts...); got != 1 || err != nil {
				t.Errorf("with %d options: got %d, %v; want 1", len(opts), got, err)
			}
		})
	}
	r.await(standby, "count(*) = 2 FROM pg_locks WHERE locktype = 'advisory' AND NOT granted")
	r.exec(r.primary.Load(), "COMMENT ON TABLE readmodels.async_v1 IS 'locked'; LOCK readmodels.async_v1")
	r.pause(standby)() // replay has passed the lock, so it has canceled both reads
	livetest.Exec(t, holder, "SELECT pg_advisory_unlock(7)")
	wg.Wait()
}

func TestStandbyWaitsAcrossFailover(t *testing.T) {
	r := newReplicated(t)
	promoted, diverged := r.standby(nil), r.standby(nil)
	db, old := r.connect(promoted), r.connect(diverged)
	r.deposit()
	survived := r.deposit()
	r.wantSums(db, 2, atLeast(survived, timeout)...)
	r.disconnect(promoted)
	r.deposit()
	lost := r.deposit()
	r.wantSums(old, 4, atLeast(lost, timeout)...)
	r.stop()
	r.wantWait(r.readers(), db, lost, func() { r.promote(promoted) }, 0, eventstore.ErrHistory)

	r.start(r.async, r.window)
	token := r.deposit()
	for _, read := range r.readers() {
		r.wantBehind(read, old, token)
	}
	follower := r.standby(nil)
	db = r.connect(follower)
	r.wantSums(db, 3, atLeast(token, timeout)...)
	r.wantSums(db, 3, atLeast(survived, timeout)...)
	for name, read := range r.readers() {
		if got, err := read(db, atLeast(lost, timeout)...); !errors.Is(err, eventstore.ErrHistory) {
			t.Errorf("%s with a lost token: got %d, %v; want ErrHistory", name, got, err)
		}
	}

	t.Log("a promotion replays the commits that the standby has received")
	r.pause(follower)
	token = r.deposit()
	r.wantSums(r.pool, 4, atLeast(token, timeout)...)
	r.stop()
	r.await(follower, "pg_last_wal_receive_lsn() >= '"+r.exec(promoted, "SELECT pg_current_wal_lsn()")+"'")
	r.wantWait(r.readers(), db, token, func() { r.exec(follower, "SELECT pg_promote(false)") }, 4, nil) // waiting would block replay
}
