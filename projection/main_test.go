package projection

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// waitTimeout limits every wait in these tests. No wait should come close to it.
const waitTimeout = livetest.Timeout

type (
	added   struct{ N int64 }
	removed struct{ N int64 }
	other   struct{ Text string }
	listed  struct{ Keys []string }
)

var testEvents = eventstore.NewCatalog(
	eventstore.TypeOf[added]("test.added"), eventstore.TypeOf[removed]("test.removed"),
	eventstore.TypeOf[other]("test.other"), eventstore.TypeOf[listed]("test.listed"))

// count is the state of most test views. It reveals a lost, duplicated or reordered event.
type count struct {
	Sum    int64
	Events int64
	Last   int64
}

func (c count) added(e Event[added]) count     { return c.apply(e.Payload.N, int64(e.Version)) }
func (c count) removed(e Event[removed]) count { return c.apply(-e.Payload.N, int64(e.Version)) }
func (c count) apply(n, version int64) count {
	c.Sum += n
	c.Events++
	if version > c.Last {
		c.Last = version
	} else {
		c.Sum += 1_000_000 // a reordered or duplicated event makes every comparison fail
	}
	return c
}

func counts(name string) View[string, count] {
	return View[string, count]{
		Name: name, Version: 1, Events: testEvents,
		Folds: []Fold[string, count]{On(ByStream, count.added), On(ByStream, count.removed)},
	}
}

func encode(t testing.TB, events ...any) []eventstore.EventData {
	t.Helper()
	var all []eventstore.EventData
	for _, e := range events {
		d, err := testEvents.Encode(e)
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, d)
	}
	return all
}

func stream(id string) eventstore.StreamID { return eventstore.StreamID{Category: "test", ID: id} }

// fixture is an event store in its own test database.
type fixture struct {
	t     testing.TB
	pool  *pgxpool.Pool
	store *pgstore.Store
}

func newFixture(t testing.TB, defs ...Definition) *fixture {
	t.Helper()
	pool := pgtest.New(t)
	return openFixture(t, pool, defs...)
}

func openFixture(t testing.TB, pool *pgxpool.Pool, defs ...Definition) *fixture {
	t.Helper()
	store := livetest.Store(t, pool, pgstore.Config{})
	w := &fixture{t, pool, store}
	w.install(defs...)
	return w
}

func (w *fixture) install(defs ...Definition) {
	w.t.Helper()
	if err := Install(w.t.Context(), w.pool, defs...); err != nil {
		w.t.Fatal(err)
	}
}

func (w *fixture) append(id string, events ...any) eventstore.Token {
	w.t.Helper()
	r, err := w.store.Append(w.t.Context(), eventstore.To(stream(id), eventstore.AnyVersion, encode(w.t, events...)...))
	if err != nil {
		w.t.Fatal(err)
	}
	return r.Token
}

func (w *fixture) runner(cfg Config, defs ...Definition) *Runner {
	w.t.Helper()
	r, err := NewRunner(w.pool, w.store.Log(), cfg, defs...)
	if err != nil {
		w.t.Fatal(err)
	}
	return r
}

// start runs r until stop is called, or the test ends.
func (w *fixture) start(r *Runner) (stop func()) {
	w.t.Helper()
	return livetest.Start(w.t, r.Run)
}

func (w *fixture) wait(token eventstore.Token, in ...Named) {
	w.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), waitTimeout)
	defer cancel()
	if err := NewWaiter(w.pool, WaiterConfig{}).WaitFor(ctx, token, in...); err != nil {
		w.t.Fatal(err)
	}
}

func (w *fixture) exec(sql string, args ...any) int64 {
	w.t.Helper()
	return livetest.Exec(w.t, w.pool, sql, args...)
}

func queryValue[T any](w *fixture, sql string, args ...any) T {
	w.t.Helper()
	return livetest.QueryValue[T](w.t, w.pool, sql, args...)
}

func rowsOf[K comparable, S any](w *fixture, v View[K, S]) map[K]S {
	w.t.Helper()
	rows := map[K]S{}
	for r, err := range v.All(context.Background(), w.pool) {
		if err != nil {
			w.t.Fatal(err)
		}
		rows[r.Key] = r.State
	}
	return rows
}

func mustBe[E error](t testing.TB, err error) E {
	t.Helper()
	var e E
	if !errors.As(err, &e) {
		t.Fatalf("got error %T %v, want %T", err, err, e)
	}
	return e
}

// rounds scales the number of repetitions of an expensive test. Below full scale it halves the number again, because
// each round starts a process or creates a database.
func rounds(full int) int {
	if testscale.Factor() < 1 {
		return max(testscale.N(full)/2, 1)
	}
	return testscale.N(full)
}

// killsPerPoint returns how often a process is killed at each crash point.
func killsPerPoint() int {
	if testscale.Factor() < 1 {
		return 2
	}
	return 3
}

func TestMain(m *testing.M) {
	livetest.RunChild(child)
	// Each property check uses the database, so run fewer by default. The command line can override the flag.
	if err := flag.Set("rapid.checks", fmt.Sprint(testscale.N(250))); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(3)
	}
	os.Exit(m.Run())
}
