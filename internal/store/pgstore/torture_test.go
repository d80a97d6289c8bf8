package pgstore_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/checks/eventstoretest"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

const (
	tortureWriter = "torture-writer" // the application name of connections that may be killed
	tortureReader = "torture-reader"
	// tortureRange is small, so that table partitions are attached constantly during the writes.
	tortureRange = 2_000
)

// torture is the state of one run: the writers' connections, their confirmed results, and a counter for each kind of
// action.
type torture struct {
	seed    uint64
	pool    *pgxpool.Pool  // for transactions that the writers begin
	store   *pgstore.Store // for appends; its connections are killed too
	admin   *pgxpool.Pool  // never killed
	hot     []eventstore.StreamID
	stop    chan struct{} // closed when writers should end
	ledger  tortureLedger
	counted sync.Map // name -> *atomic.Int64
	// messages holds the IDs of the committed standalone messages.
	messages sync.Map // id -> true

	mu     sync.Mutex
	faults []string
}

func (x *torture) count(name string) {
	n, _ := x.counted.LoadOrStore(name, new(atomic.Int64))
	n.(*atomic.Int64).Add(1)
}

func (x *torture) counter(name string) int64 {
	if n, ok := x.counted.Load(name); ok {
		return n.(*atomic.Int64).Load()
	}
	return 0
}

func (x *torture) fault(format string, args ...any) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.faults = append(x.faults, fmt.Sprintf(format, args...))
}

func (x *torture) stopped() bool {
	select {
	case <-x.stop:
		return true
	default:
		return false
	}
}

// tortureLedger records the events that writers know to be committed or rolled back.
type tortureLedger struct {
	mu          sync.Mutex
	stored      map[uuid.UUID]streamVersion
	neverStored map[uuid.UUID]bool
}

type streamVersion struct {
	stream  eventstore.StreamID
	version eventstore.Version
}

func (l *tortureLedger) committed(writes []eventstore.Write, result eventstore.AppendResult) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, w := range writes {
		base := result.Versions[w.Stream] - eventstore.Version(len(w.Events))
		for i, e := range w.Events {
			l.stored[e.ID] = streamVersion{w.Stream, base + eventstore.Version(i+1)}
		}
	}
}

func (l *tortureLedger) rolledBack(writes []eventstore.Write) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, w := range writes {
		for _, e := range w.Events {
			l.neverStored[e.ID] = true
		}
	}
}

// openTorturePool opens a pool with the given application_name.
func openTorturePool(t *testing.T, url, application string, conns int32) *pgxpool.Pool {
	t.Helper()
	cfg, err := pgxpool.ParseConfig(url)
	if err != nil {
		t.Fatal(err)
	}
	cfg.MaxConns = conns
	cfg.ConnConfig.RuntimeParams["application_name"] = application
	return livetest.Connect(t, cfg)
}

// TestTorture runs 40 writers of every kind on one log. Meanwhile, other goroutines kill connections, hold transactions
// open, commit abandoned prepared transactions and attach table partitions. Concurrent readers must not lose, duplicate
// or reorder any event. Two deliberately wrong readers run as controls and must be caught.
func TestTorture(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	main := pgtest.New(t, pgtest.WithMigrate(postgres.MigrateConfig{RangeSize: tortureRange}))
	url := pgtest.URL(main)
	writers, readers := openTorturePool(t, url, tortureWriter, 32), openTorturePool(t, url, tortureReader, 12)
	seed := rand.Uint64()
	t.Logf("seed %d", seed)
	x := &torture{
		seed: seed, pool: writers, store: openStore(t, writers, pgstore.Config{MaxConns: 24, Routes: tortureRoutes()}), admin: main, stop: make(chan struct{}),
		ledger: tortureLedger{stored: map[uuid.UUID]streamVersion{}, neverStored: map[uuid.UUID]bool{}},
	}
	x.store.WatchGroups(func() {}, func(committed int) {
		if committed > 1 {
			x.count("group commit")
		}
	})
	for i := range 6 {
		x.hot = append(x.hot, eventstore.NewStreamID("hot", fmt.Sprint(i)))
	}

	ctx, stopReaders := context.WithCancel(context.Background())
	defer stopReaders()
	watcher := eventstoretest.NewWatcher()
	controls := startReaders(t, ctx, watcher, readers)
	outboxStore := openStore(t, readers, pgstore.Config{MaxConns: 6})
	finishOutbox := startOutboxReaders(t.Context(), outboxStore, seed)

	var writing, breaking sync.WaitGroup
	stopBreaking := make(chan struct{})
	for name, disrupt := range map[string]func(*rand.Rand) error{
		"kill": x.kill, "ranges": x.attachRanges, "prepared left behind": x.finishPrepared, "unrelated": x.holdUnrelated,
	} {
		breaking.Go(func() {
			r := rand.New(rand.NewPCG(seed, uint64(len(name))))
			for {
				select {
				case <-stopBreaking:
					return
				case <-time.After(disruptionInterval(name)):
				}
				if err := disrupt(r); err != nil {
					x.fault("%s: %v", name, err)
					return
				}
			}
		})
	}
	for i := range 40 {
		writing.Go(func() { x.write(rand.New(rand.NewPCG(seed, uint64(1000+i))), i) })
	}
	run := time.NewTimer(testscale.Duration(60 * time.Second))
	<-run.C
	x.awaitAllActions(testTimeout)
	close(x.stop)
	writing.Wait()
	close(stopBreaking)
	breaking.Wait()
	for queryValue[int](t, x.admin, `SELECT count(*) FROM pg_prepared_xacts WHERE database = current_database()`) > 0 {
		if err := x.finishPrepared(nil); err != nil {
			t.Fatalf("finish prepared transactions: %v", err)
		}
	}
	// Backends that were killed or cut off may still be rolling back.
	await(t, "the writers' transactions to end", func() bool {
		return queryValue[int](t, x.admin, `SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND objsubid = 2
			AND classid = 'daybook.log_position'::regclass AND database = (SELECT oid FROM pg_database WHERE datname = current_database())`) == 0
	})

	truth := readStoredEvents(t, x.admin)
	finish, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	for _, report := range watcher.Finish(finish, stopReaders, truth) {
		t.Log(report)
		switch {
		case slices.Contains(controls, report.Name):
			// Whether a short run catches the subtler wrong reader depends on the machine, so that is required only at
			// full scale. TestWrongReadersAreCaught catches both with a fixed schedule.
			if report.Lost == 0 && (testscale.Factor() >= 1 || report.Name != controls[len(controls)-1]) {
				t.Errorf("the wrong reader %q lost nothing, so the test is too mild to detect a bug", report.Name)
			}
		case !report.Clean():
			t.Errorf("seed %d: %s", seed, report)
		}
	}
	x.verify(t, truth)
	x.verifyOutbox(t, outboxStore, finishOutbox())
	eventstoretest.Check(t, openStore(t, main, pgstore.Config{}))
}

// awaitAllActions extends the run until every action has happened, or for at most the given time. A busy machine may
// need that.
func (x *torture) awaitAllActions(most time.Duration) {
	limit := time.NewTimer(most)
	defer limit.Stop()
	tick := time.NewTicker(50 * time.Millisecond)
	defer tick.Stop()
	for slices.ContainsFunc(tortureActions, func(name string) bool { return x.counter(name) == 0 }) {
		select {
		case <-limit.C:
			return
		case <-tick.C:
		}
	}
}

// disruptionInterval returns the pause between two disruptions of the named kind.
func disruptionInterval(name string) time.Duration {
	switch name {
	case "kill":
		return 150 * time.Millisecond
	case "ranges":
		return 100 * time.Millisecond
	case "prepared left behind":
		return 300 * time.Millisecond
	default:
		return time.Millisecond
	}
}

// startReaders starts the real readers on two stores, which simulate two processes. It also starts the wrong readers
// and returns their names.
func startReaders(t *testing.T, ctx context.Context, watcher *eventstoretest.Watcher, pool *pgxpool.Pool) []string {
	t.Helper()
	one, two := openStore(t, pool, pgstore.Config{MaxConns: 6}), openStore(t, pool, pgstore.Config{MaxConns: 6})
	for _, limit := range []int{7, 100, 1000} {
		watcher.Watch(ctx, fmt.Sprintf("pages of %d", limit), eventstoretest.ReadingPages(one.Log(), eventstore.Filter{}, limit))
	}
	watcher.Watch(ctx, "another process", eventstoretest.ReadingPages(two.Log(), eventstore.Filter{}, 500))
	watcher.Watch(ctx, "ReadAll", eventstoretest.ReadingAll(two, eventstore.Filter{Limit: 300}))
	watcher.WatchFiltered(ctx, "filtered", eventstoretest.ReadingPages(two.Log(), eventstore.Filter{Categories: []string{"hot"}}, 50),
		func(e eventstore.RecordedEvent) bool { return e.Stream.Category == "hot" })
	watcher.Watch(ctx, "control: no safe head", readingWithoutHead(pool))
	started := make(chan struct{})
	watcher.Watch(ctx, "control: locks before head", readingLocksFirst(pool, started))
	<-started
	return []string{"control: no safe head", "control: locks before head"}
}

// readStoredEvents reads the whole log with plain SQL.
func readStoredEvents(t *testing.T, pool *pgxpool.Pool) []eventstore.RecordedEvent {
	t.Helper()
	truth, err := queryEvents(context.Background(), pool, `SELECT id, stream_id, version, position FROM daybook.events ORDER BY position`)
	if err != nil {
		t.Fatal(err)
	}
	return truth
}

func queryEvents(ctx context.Context, pool pgsql.DB, sql string, args ...any) ([]eventstore.RecordedEvent, error) {
	rows, err := pool.Query(ctx, sql, args...)
	if err != nil {
		return nil, err
	}
	return pgx.CollectRows(rows, func(row pgx.CollectableRow) (e eventstore.RecordedEvent, err error) {
		var text string
		var id [16]byte
		var version, position int64
		if err := row.Scan(&id, &text, &version, &position); err != nil {
			return e, err
		}
		e.Stream.Category, e.Stream.ID, _ = strings.Cut(text, "-")
		e.ID, e.Version, e.Position = id, eventstore.Version(version), eventstore.PositionAt(position)
		return e, nil
	})
}

// verify compares the stored events with the writers' results, and checks that every action happened.
func (x *torture) verify(t *testing.T, truth []eventstore.RecordedEvent) {
	t.Helper()
	for i, fault := range x.faults {
		if i == 10 {
			t.Errorf("… and %d more faults", len(x.faults)-i)
			break
		}
		t.Errorf("seed %d: %s", x.seed, fault)
	}
	places := make(map[uuid.UUID]streamVersion, len(truth))
	for _, e := range truth {
		places[e.ID] = streamVersion{e.Stream, e.Version}
		if x.ledger.neverStored[e.ID] {
			t.Errorf("seed %d: event %s of stream %q was rolled back and is stored", x.seed, e.ID, e.Stream)
		}
	}
	missing := 0
	for id, want := range x.ledger.stored {
		if places[id] != want {
			if missing++; missing <= 5 {
				t.Errorf("seed %d: event %s was acknowledged at %v and is at %v", x.seed, id, want, places[id])
			}
		}
	}
	if missing > 0 {
		t.Errorf("%d acknowledged events are missing or have a different stream or version", missing)
	}
	if wrong := queryValue[int](t, x.admin, `
		SELECT count(*) FROM daybook.streams s
		  FULL JOIN (SELECT stream_id, max(version) AS version FROM daybook.events GROUP BY 1) e USING (stream_id)
		 WHERE coalesce(s.version, 0) <> coalesce(e.version, 0)`); wrong > 0 {
		t.Errorf("the version of %d streams differs from that of their last event", wrong)
	}
	ranges := queryValue[int](t, x.admin, `SELECT count(*) FROM daybook.ranges`)
	summary := []string{fmt.Sprintf("%d events stored, %d acknowledged, %d rolled back, %d ranges", len(truth), len(x.ledger.stored), len(x.ledger.neverStored), ranges)}
	x.counted.Range(func(name, n any) bool {
		summary = append(summary, fmt.Sprintf("%s %d", name, n.(*atomic.Int64).Load()))
		return true
	})
	slices.Sort(summary[1:])
	t.Log(strings.Join(summary, ", "))
	for _, name := range tortureActions {
		if x.counter(name) == 0 {
			t.Errorf("action %s never happened", name)
		}
	}
}
