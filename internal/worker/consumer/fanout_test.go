package consumer

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/internal/worker/logtail"
	"github.com/daybook-go/daybook/internal/worker/registry"
	"github.com/daybook-go/daybook/internal/worker/service"
)

const fleetSize = 20

// fleet is a store with many consumers, and a record of the statements that they send in pgx batches.
type fleet struct {
	*world
	statementCounter
	traced *pgxpool.Pool
	refs   []registry.Ref
	mu     sync.Mutex
	sent   []pgx.TraceBatchQueryData
}

func newFleet(t *testing.T) *fleet {
	f := &fleet{world: newWorld(t)}
	cfg := f.pool.Config()
	cfg.ConnConfig.Tracer = f
	f.traced = livetest.Connect(t, cfg)
	f.store = livetest.Store(t, f.traced, pgstore.Config{})
	for i := range fleetSize {
		f.refs = append(f.refs, registry.Ref{Store: "daybook", Name: fmt.Sprint("c", i), Version: 1})
		livetest.Check(t, registry.Register(t.Context(), f.pool, f.refs[i], registry.Spec{Kind: "projection", Segments: 1}))
	}
	return f
}

// TraceBatchQuery implements [pgx.BatchTracer].
func (f *fleet) TraceBatchQuery(_ context.Context, _ *pgx.Conn, data pgx.TraceBatchQueryData) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.sent = append(f.sent, data)
}

// count returns the number of statements that contain sql, their total rows, and the largest row count among them.
func (f *fleet) count(sql string) (statements, rows, maxRows int64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, q := range f.sent {
		if n := q.CommandTag.RowsAffected(); strings.Contains(q.SQL, pgsql.Expand(sql, "")) {
			statements, rows, maxRows = statements+1, rows+n, max(maxRows, n)
		}
	}
	return statements, rows, maxRows
}

func (f *fleet) openPool() *service.Pool {
	pool, err := service.Open(f.traced, f.traced.Config(), service.MinConns)
	livetest.Check(f.t, err)
	f.t.Cleanup(pool.Close)
	return pool
}

// start runs all consumers as one process would.
func (f *fleet) start(cfg Config, types ...string) *service.Pool {
	var workers []*Worker
	for _, ref := range f.refs {
		workers = append(workers, New(Spec{Ref: Ref(ref), Applier: noopApplier{}, Filter: eventstore.Filter{Types: types}}, f.store.Log(), cfg))
	}
	pool := f.openPool()
	livetest.Start(f.t, func(ctx context.Context) error { return Run(ctx, pool, workers...) })
	return pool
}

func (f *fleet) waitForAllCheckpoints(p eventstore.Position) {
	f.eventually("all checkpoints reach "+p.String(), func() bool {
		return queryValue[int](f.world, "SELECT count(*)::int FROM daybook.segments WHERE floor >= $1", p.Ordinal()) == fleetSize
	})
}

func (f *fleet) takeAllLeases() (requests []registry.LeaseRequest) {
	for _, ref := range f.refs {
		l := registry.Lease{Ref: ref, Owner: "test", Duration: time.Hour}
		_, err := l.Take(f.t.Context(), f.pool)
		livetest.Check(f.t, err)
		requests = append(requests, registry.LeaseRequest{Lease: l, To: 7})
	}
	return requests
}

// waitForSharedStatement waits until a single statement of op has served n consumers.
func (f *fleet) waitForSharedStatement(name string, op registry.LeaseOp, n int64) {
	f.eventually("one statement serves all consumers: "+name, func() bool {
		_, _, maxRows := f.count(string(op))
		return maxRows == n
	})
}

func TestFanoutReadsEachEventOnce(t *testing.T) {
	t.Parallel()
	f := newFleet(t)
	f.start(Config{})
	f.waitForAllCheckpoints(f.append("first", "v"))
	rowsRead := func() int64 {
		_, inPages, _ := f.count("bytes_before")
		_, inCommits, _ := f.count("SELECT e.last_position, e.topic")
		return inPages + inCommits
	}
	before := rowsRead()
	reader := f.store
	f.store = livetest.Store(t, f.pool, pgstore.Config{}) // the reader's own commits would need no read
	for range 5 {
		f.append("a", "1", "2", "3")
		last := f.append("b", "4")
		reader.Wake()
		f.waitForAllCheckpoints(last)
	}
	if rows := rowsRead(); rows-before != 5*4 {
		t.Errorf("got %d rows read, want 20", rows-before)
	}
}

func TestFanoutOutboxReadersShareThePoll(t *testing.T) {
	t.Parallel()
	f := newFleet(t)
	var followers []context.Context
	for range fleetSize {
		followers = append(followers, logtail.Follow(t.Context()))
	}
	pollAll := func(want eventstore.Position) (statements int64) {
		before, _, _ := f.count("")
		for _, ctx := range followers {
			if page, err := f.store.Outbox().ReadPage(ctx, protocol.OutboxQuery{Limit: 1}); err != nil || page.Through != want {
				t.Fatalf("read through %s, want %s: %v", page.Through, want, err)
			}
		}
		after, _, _ := f.count("")
		return after - before
	}
	pollAll(eventstore.Position{})
	pollAll(eventstore.Position{})
	if n := pollAll(eventstore.Position{}); n != 4 { // one read of the log: the head, and a page between two checks of its table partitions
		t.Errorf("a round of polls took %d statements, want 4", n)
	}
	silent := &world{t: t, store: livetest.Store(t, f.pool, pgstore.Config{})} // sends no notification
	pollAll(silent.append("a", "v"))
}

func TestFanoutAdvancesIdleCheckpointsTogether(t *testing.T) {
	t.Parallel()
	f := newFleet(t)
	f.start(Config{Lease: time.Hour}, "never.appended")
	f.eventually("an append costs at most two checkpoint statements", func() bool {
		before, _, _ := f.count(string(registry.Advance))
		f.waitForAllCheckpoints(f.append("a", "v"))
		after, _, maxRows := f.count(string(registry.Advance))
		return after-before <= 2 && maxRows >= fleetSize/2
	})
	if _, rows, _ := f.count("bytes_before"); rows != 0 {
		t.Errorf("got %d events read, want 0 because no consumer selects them", rows)
	}
}

func TestFanoutStandbyPollsOnOneConnection(t *testing.T) {
	t.Parallel()
	f := newFleet(t)
	f.takeAllLeases()
	pool := f.start(Config{Lease: 100 * time.Millisecond})
	f.eventually("several rounds of polls", func() bool {
		_, rows, _ := f.count(string(registry.Poll))
		return rows > 3*fleetSize
	})
	f.waitForSharedStatement("poll", registry.Poll, fleetSize)
	if n := pool.Work.Stat().NewConnsCount() + pool.Background.Stat().NewConnsCount(); n != 0 {
		t.Errorf("got %d connections besides the lease connection, want 0", n)
	}
}

func TestFanoutRenewsBesideALockedRow(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	f := newFleet(t)
	f.exec(`INSERT INTO daybook.parked (consumer, version, sequence, partition, state, first_position, last_position)
	        SELECT consumer, 1, 's-parked', 0, 'parked', 1, 1 FROM daybook.consumers`)
	f.start(Config{Lease: 3 * time.Second})
	f.waitForAllCheckpoints(f.append("a", "v"))
	f.waitForSharedStatement("redrive poll", registry.PollParked, fleetSize)
	f.lockSegment("c0")
	since := queryValue[time.Time](f.world, "SELECT max(expires_at) FROM daybook.segments")
	f.eventually("one transaction renews all other leases", func() bool {
		return queryValue[bool](f.world, "SELECT count(*) = $2 AND count(DISTINCT xmin::text) = 1 FROM daybook.segments WHERE expires_at > $1", since, fleetSize-1)
	})
}

func (f *fleet) lockSegment(consumer string) {
	tx, err := f.pool.Begin(f.t.Context())
	livetest.Check(f.t, err)
	f.t.Cleanup(func() { _ = tx.Rollback(context.Background()) })
	_, err = tx.Exec(f.t.Context(), "SELECT FROM daybook.segments WHERE consumer = $1 FOR UPDATE", consumer)
	livetest.Check(f.t, err)
}

func TestFanoutBatchesKeepTheFence(t *testing.T) {
	t.Parallel()
	f := newFleet(t)
	requests := f.takeAllLeases()[:7]
	for i, change := range []string{"epoch = epoch + 1", "timeline = timeline + 1", "parked_rev = 1", "floor = 3"} {
		f.exec("UPDATE daybook.segments SET "+change+" WHERE consumer = $1", f.refs[i].Name)
	}
	f.exec("UPDATE daybook.consumers SET state = 'paused' WHERE consumer = 'c4'")
	f.lockSegment("c5")
	const no, ok = registry.NoRow, registry.OK
	expect := func(name string, op registry.LeaseOp, want ...registry.LeaseResult) {
		if got, err := op.Run(t.Context(), f.pool, requests...); err != nil || !slices.Equal(got, want) {
			t.Errorf("%s: got %q, %v; want %q", name, got, err, want)
		}
	}
	expect("advance", registry.Advance, no, no, no, no, ok, no, ok)
	expect("renew", registry.Renew, no, no, ok, ok, registry.Paused, no, ok)
	expect("redrive poll", registry.PollParked, ok, ok, no, ok, ok, ok, ok)
	expect("release", registry.Release, no, no, ok, ok, ok, no, ok)
	expect("renew after release", registry.Renew, no, no, no, no, no, no, no)
}
