package projection

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"math"
	"reflect"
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
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// watched is a running Watch, from which a test takes one result at a time.
type watched[S any] struct {
	t    *testing.T
	next func() (S, error, bool)
	stop func()
}

func startWatch[K comparable, S any](t *testing.T, pool *pgxpool.Pool, v View[K, S], key K, opts ...ReadOption) watched[S] {
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	next, stop := iter.Pull2(v.Watch(ctx, pool, key, opts...))
	t.Cleanup(func() { cancel(); stop() })
	return watched[S]{t, next, stop}
}

func (w watched[S]) want(want S) S {
	w.t.Helper()
	got, err, ok := w.next()
	if !ok || err != nil || !reflect.DeepEqual(got, want) {
		w.t.Fatalf("got %+v, %v, running %t; want %+v", got, err, ok, want)
	}
	return got
}

// reach is like want, but skips one result that equals optional.
func (w watched[S]) reach(want, optional S) {
	w.t.Helper()
	if got, err, _ := w.next(); err == nil && reflect.DeepEqual(got, optional) {
		w.want(want)
	} else if err != nil || !reflect.DeepEqual(got, want) {
		w.t.Fatalf("got %+v, %v; want %+v", got, err, want)
	}
}

// wantError fails unless the next result is an error that matches target. A nil target accepts any error.
func (w watched[S]) wantError(target error) error {
	w.t.Helper()
	got, err, _ := w.next()
	if err == nil || target != nil && !errors.Is(err, target) {
		w.t.Fatalf("got %+v, %v; want error %v", got, err, target)
	}
	return err
}

func (w watched[S]) wantEnd() {
	w.t.Helper()
	if got, err, ok := w.next(); ok {
		w.t.Fatalf("got %+v, %v; want the end", got, err)
	}
}

// awaitRead returns when a read of key that began after the call has been passed to the watchers of key.
func awaitRead[S any](t *testing.T, pool *pgxpool.Pool, v View[string, S], key string) {
	w := startWatch(t, pool, v, key)
	w.next()
	w.stop()
}

func TestWatchYieldsEachNewState(t *testing.T) {
	t.Parallel()
	v := tallyView(1)
	v.Gone = func(s tallyRow) bool { return s.Sum == 0 }
	w := newFixture(t, v)
	w.start(w.runner(Config{}, v))
	pool := livetest.Connect(t, w.pool.Config()) // as in another process
	a := startWatch(t, pool, v, "a")
	a.wantError(ErrNotFound)
	w.append("a", added{1})
	a.want(tallyRow{1})

	w.append("b", added{5})
	w.wait(w.append("a", added{0}), v)
	w.exec("UPDATE readmodels.tally_v1 SET sum = sum")
	awaitRead(t, pool, v, "a")
	w.append("a", added{2})
	a.want(tallyRow{3})
	w.append("a", added{-3})
	a.wantError(ErrNotFound)
}

func TestWatchBeginsAtItsToken(t *testing.T) {
	t.Parallel()
	v := tallyView(1)
	w := newFixture(t, v)
	startWatch(t, w.pool, v, "a").wantError(ErrNotFound)
	token := w.append("a", added{1})
	stale := startWatch(t, w.pool, v, "a", AtLeast(token), Within(time.Millisecond))
	mustBe[*StaleError](t, stale.wantError(nil))
	stale.wantEnd()
	startWatch(t, w.pool, v, "a", AtLeast(token), Within(time.Millisecond), Lenient()).wantError(ErrNotFound)

	w.start(w.runner(Config{}, v))
	a := startWatch(t, w.pool, v, "a", AtLeast(token))
	a.want(tallyRow{1})
	awaitRead(t, w.pool, v, "a")
	w.append("a", added{1})
	a.want(tallyRow{2})
}

func TestWatchOfInlineViewShowsOnlyCommits(t *testing.T) {
	t.Parallel()
	v := tallyView(1)
	v.Inline, v.Schema, v.StoreSchema = true, "other_models", "other_store"
	pool := pgtest.New(t, pgtest.WithMigrate(postgres.MigrateConfig{Schema: v.StoreSchema}))
	livetest.Check(t, Install(t.Context(), pool, v))
	w := &fixture{t, pool, livetest.Store(t, pool, pgstore.Config{Schema: v.StoreSchema, Inline: ForStore(v)})}
	w.append("a", added{1})
	a := startWatch(t, pool, v, "a")
	a.want(tallyRow{1})
	err := pgx.BeginFunc(t.Context(), pool, func(tx pgx.Tx) error {
		_, err := livetest.InTx(w.store, tx).Append(t.Context(), eventstore.To(stream("a"), eventstore.AnyVersion, encode(t, added{100})...))
		livetest.Check(t, err)
		startWatch(t, pool, v, "a").want(tallyRow{1})
		return errBad
	})
	if !errors.Is(err, errBad) {
		t.Fatal(err)
	}
	w.append("a", added{2})
	a.want(tallyRow{3})
}

func TestWatchersGetTheirOwnCopies(t *testing.T) {
	t.Parallel()
	type key struct {
		Text string
		N    uint64
		At   time.Time
		ID   uuid.UUID
		On   bool
	}
	type state struct {
		Bytes []byte
		List  []int
		Map   map[string]int
		Ptr   *int
		Nil   *[]byte
	}
	k := key{"a \"b\",{\\}\n", math.MaxUint64, time.Date(2020, 1, 2, 3, 4, 5, 6789, time.FixedZone("", 3600)), uuid.New(), true}
	row := func() state { return state{[]byte{1}, []int{1}, map[string]int{"a": 1}, new(1), nil} }
	v := View[key, state]{Name: "copies", Version: 1, Events: testEvents, Folds: []Fold[key, state]{
		On(func(Event[added]) key { return k }, func(state, Event[added]) state { return row() }),
	}}
	w := newFixture(t, v)
	livetest.Check(t, w.runner(Config{}, v).catchUp(t.Context(), w.append("a", added{1})))
	for _, mode := range []pgx.QueryExecMode{pgx.QueryExecModeCacheStatement, pgx.QueryExecModeExec, pgx.QueryExecModeSimpleProtocol} {
		cfg := w.pool.Config()
		cfg.ConnConfig.DefaultQueryExecMode = mode
		pool := livetest.Connect(t, cfg)
		for range 2 {
			got := startWatch(t, pool, v, k).want(row())
			got.Bytes[0], got.List[0], got.Map["a"], *got.Ptr = 2, 2, 2, 2
		}
	}
}

func TestWatchRejectsBadInput(t *testing.T) {
	t.Parallel()
	v := View[uint64, int64]{Name: "narrow", Version: 1, Events: testEvents, Folds: []Fold[uint64, int64]{
		On(func(Event[added]) uint64 { return 1 }, func(int64, Event[added]) int64 { return 1 }),
	}}
	w := newFixture(t, v)
	for _, key := range []string{"a\x00b", "\xff", strings.Repeat("a", 5000)} {
		a := startWatch(t, w.pool, tallyView(1), key)
		a.wantError(eventstore.ErrInvalid)
		a.wantEnd()
	}
	startWatch(t, nil, v, 1).wantError(eventstore.ErrInvalid)

	// An earlier release created a bigint column. A key beyond it must not fail the other watchers.
	w.exec("DROP VIEW readmodels.narrow; ALTER TABLE readmodels.narrow_v1 ALTER key TYPE bigint")
	good, bad := startWatch(t, w.pool, v, 1), startWatch(t, w.pool, v, math.MaxUint64)
	good.wantError(ErrNotFound)
	bad.wantError(nil)
	bad.wantEnd()
	w.exec("INSERT INTO readmodels.narrow_v1 VALUES (1, 7)")
	good.want(7)
}

func TestWatchFollowsBuildSwitchAndRollback(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	v1, v2 := tallyView(1), tallyView(2)
	w := newFixture(t)
	w.append("a", added{1}, added{2})
	w.install(v1)
	lenient := startWatch(t, w.pool, v1, "a", Lenient())
	lenient.wantError(ErrNotFound)
	d := deployment{fixture: w, owner: w}
	stop1 := d.run(v1)
	old := startWatch(t, w.pool, v1, "a")
	old.want(tallyRow{3})

	w.install(v2)
	current := startWatch(t, w.pool, v2, "a")
	current.want(tallyRow{3})
	stop2 := d.run(v2)
	current.want(tallyRow{6})
	stop1()
	w.append("a", added{1})
	current.want(tallyRow{8})
	old.want(tallyRow{8})

	w.exec("UPDATE readmodels.tally_v2 SET sum = -1")
	current.want(tallyRow{-1})
	old.want(tallyRow{-1})
	d.rebuild()
	current.want(tallyRow{8})
	old.want(tallyRow{8})
	w.append("a", added{1})
	current.want(tallyRow{10})
	old.want(tallyRow{10})

	stop2()
	d.deploy(v1)
	d.awaitActive(1)
	old.reach(tallyRow{5}, tallyRow{3})
	w.append("a", added{1})
	old.want(tallyRow{6})
}

func TestWatchReportsParkedKeyUntilRedrive(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	var fixed atomic.Bool
	v := tallyView(1, func(e Event[added]) {
		if e.Stream.ID != "good" && e.Version == 2 && !fixed.Load() {
			panic("bad")
		}
	})
	w := newFixture(t, v)
	w.start(w.runner(withFastRetries(Config{Attempts: 1}), v))
	w.appendWithKey("keyed", "owner")
	w.append("good", added{1})
	w.wait(w.append("a", added{1}), v)
	a, keyed, good := startWatch(t, w.pool, v, "a"), startWatch(t, w.pool, v, "keyed"), startWatch(t, w.pool, v, "good")
	lenient := startWatch(t, w.pool, v, "a", Lenient())
	for _, each := range []watched[tallyRow]{a, keyed, good, lenient} {
		each.want(tallyRow{1})
	}
	w.append("a", added{1})
	w.appendWithKey("keyed", "owner")
	letters := w.awaitParked(v.Name, 2)
	for i, each := range []watched[tallyRow]{a, keyed} {
		if e := mustBe[*ParkedError](t, each.wantError(ErrParked)); e.Letter != letters[i].ID || e.Position != letters[i].Position {
			t.Errorf("got %+v, want dead letter %s", e, letters[i].ID)
		}
	}
	w.append("good", added{1})
	good.want(tallyRow{2})

	fixed.Store(true)
	w.redrive(v.Name)
	lenient.want(tallyRow{2})
	a.reach(tallyRow{2}, tallyRow{1}) // the problem may end before the row changes
	keyed.reach(tallyRow{2}, tallyRow{1})
}

func TestWatchReportsLastingFailuresAndRecovers(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	v := tallyView(1)
	w := newFixture(t, v)
	livetest.Check(t, w.runner(Config{}, v).catchUp(t.Context(), w.append("a", added{1})))
	cfg := livetest.RuntimeRole(t, w.pool, "", tallyGrants(v)...).Config()
	cfg.ConnConfig.RuntimeParams["application_name"] = "watcher"
	pool := livetest.Connect(t, cfg)
	role := queryValue[string](&fixture{t: t, pool: pool}, "SELECT quote_ident(current_user)")
	a := startWatch(t, pool, v, "a")
	a.want(tallyRow{1})

	w.exec("UPDATE daybook.consumers SET state = 'stopped', reason = 'an event failed'")
	if e := mustBe[*StoppedError](t, a.wantError(nil)); e.Reason != "an event failed" {
		t.Errorf("got %+v, want the reason", e)
	}
	w.exec("UPDATE readmodels.tally_v1 SET sum = 2")
	a.want(tallyRow{2})
	mustBe[*StoppedError](t, a.wantError(nil))
	w.exec("UPDATE daybook.consumers SET state = 'running'")
	a.want(tallyRow{2})

	w.exec("REVOKE SELECT ON readmodels.tally_v1 FROM " + role)
	if err := a.wantError(nil); !pgsql.Is(err, pgsql.InsufficientPrivilege) {
		t.Errorf("got %v, want a missing privilege", err)
	}
	w.exec("GRANT SELECT ON readmodels.tally_v1 TO " + role)
	a.want(tallyRow{2})

	// Neither a lost connection nor a role without privileges in the store is a failure.
	w.exec("REVOKE USAGE ON SCHEMA daybook FROM " + role)
	if w.exec("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = current_database() AND application_name = 'watcher'") == 0 {
		t.Fatal("the watcher has no connection")
	}
	w.exec("UPDATE readmodels.tally_v1 SET sum = 3")
	a.want(tallyRow{3})
	a.stop()
	a = startWatch(t, pool, v, "a")
	a.want(tallyRow{3})

	w.exec("DROP TABLE readmodels.tally_v1 CASCADE")
	mustBe[*NotInstalledError](t, a.wantError(nil))
}

func TestThousandWatchersUseOneConnectionAndLeaveNothing(t *testing.T) {
	testscale.Long(t)
	v := tallyView(1)
	w := newFixture(t, v)
	pool := livetest.Connect(t, w.pool.Config())
	waitForGoroutines := livetest.Goroutines(t)
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	var started, updated, ended sync.WaitGroup
	for i := range 1000 {
		started.Add(1)
		updated.Add(1)
		ended.Go(func() {
			var results []string
			for row, err := range v.Watch(ctx, pool, fmt.Sprint(i%100)) {
				switch {
				case len(results) == 0 && errors.Is(err, ErrNotFound):
					results = append(results, "missing")
					started.Done()
				case err == nil && row.Sum == int64(i%100):
					results = append(results, "row")
					updated.Done()
				case errors.Is(err, context.Canceled):
					results = append(results, "canceled")
				default:
					panic(fmt.Sprint("watcher ", i, " got ", row, err, " after ", results))
				}
			}
			if got := strings.Join(results, " "); got != "missing row canceled" {
				t.Errorf("watcher %d got %q", i, got)
			}
		})
	}
	started.Wait()
	w.exec("INSERT INTO readmodels.tally_v1 SELECT n::text, n FROM generate_series(0, 99) n")
	updated.Wait()
	if n := pool.Stat().NewConnsCount(); n != 1 {
		t.Errorf("the watchers opened %d connections, want 1", n)
	}
	cancel()
	ended.Wait()
	waitForGoroutines()
	if n := pool.Stat().AcquiredConns(); n != 0 {
		t.Errorf("%d connections are still in use", n)
	}
}
