package projection

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// The checkpoint advances over unhandled events even if the role's default isolation level is not READ COMMITTED.
func TestRunnerIgnoresDefaultIsolation(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for _, level := range []string{"repeatable read", "serializable"} {
		pool := pgtest.New(t, pgtest.WithPoolConfig(func(c *pgxpool.Config) {
			c.ConnConfig.RuntimeParams["default_transaction_isolation"] = level
		}))
		v := counts("isolated")
		w := openFixture(t, pool, v)
		w.start(w.runner(Config{}, v))
		w.wait(w.append("s", added{7}), v)
		w.wait(w.append("s", other{"unhandled"}), v)
		w.wait(w.append("s", added{1}), v)
		if got := rowsOf(w, v)["s"]; got.Sum != 8 {
			t.Errorf("%s: got row %+v, want the sum 8", level, got)
		}
	}
}

// If two stores in one database shared a view's table, both would fold their events into the same rows.
func TestTwoStoresDoNotShareATable(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	first, second := counts("shared"), counts("shared")
	second.StoreSchema = "second"
	w := newFixture(t, first)
	if err := postgres.Migrate(t.Context(), w.pool, postgres.MigrateConfig{Schema: "second"}); err != nil {
		t.Fatal(err)
	}
	if err := Install(t.Context(), w.pool, second); err == nil || !strings.Contains(err.Error(), "set Schema") {
		t.Fatalf("Install over another store's table: got %v, want advice to set Schema", err)
	}
	second.Schema = "second_models"
	w.install(second)
	w.install(second) // a second Install changes nothing
}

// The rows of a deleted registration already include events that a new registration would apply again.
func TestInstallRefusesRowsOfAnEarlierRegistration(t *testing.T) {
	t.Parallel()
	v := counts("again")
	w := newFixture(t, v)
	stop := w.start(w.runner(Config{}, v))
	w.wait(w.append("s", added{7}), v)
	stop()
	w.exec("DELETE FROM daybook.consumers WHERE consumer = 'again'")
	if err := Install(t.Context(), w.pool, v); err == nil || !strings.Contains(err.Error(), "drop it") {
		t.Fatalf("Install over old rows: got %v, want advice to drop the table", err)
	}
	w.exec("DROP TABLE readmodels.again_v1 CASCADE")
	w.install(v)
	w.start(w.runner(Config{}, v))
	w.wait(w.append("s", added{1}), v)
	if got := rowsOf(w, v)["s"].Sum; got != 8 {
		t.Errorf("got sum %d, want 8", got)
	}
}

// One checkpoint cannot serve tables in two schemas.
func TestChangedSchemaNeedsNewVersion(t *testing.T) {
	t.Parallel()
	v := counts("moved")
	w := newFixture(t, v)
	v.Schema = "elsewhere"
	e := mustBe[*ShapeError](t, Install(t.Context(), w.pool, v))
	if !strings.Contains(e.Error(), "elsewhere") {
		t.Errorf("got %v, want an error that names the new schema", e)
	}
	v.Version = 2
	w.install(v)
}

func TestLeaseIsBounded(t *testing.T) {
	t.Parallel()
	v := counts("long")
	if _, err := NewRunner(&pgxpool.Pool{}, deadSource{}, Config{Lease: 25 * time.Hour}, v); err == nil || !strings.Contains(err.Error(), "Config.Lease") {
		t.Errorf("a lease of 25 hours: got %v, want an error about Config.Lease", err)
	}
	w := newFixture(t, v)
	w.start(w.runner(Config{Lease: 24 * time.Hour}, v))
	w.wait(w.append("s", added{7}), v)
}

// panickyText panics when the text "broken" is unmarshaled.
type panickyText string

func (f panickyText) MarshalText() ([]byte, error) { return []byte(f), nil }

func (f *panickyText) UnmarshalText(b []byte) error {
	if string(b) == "broken" {
		panic("cannot read this")
	}
	*f = panickyText(b)
	return nil
}

// A panic in a custom unmarshaller does not crash the program or stop other projections.
func TestUnmarshallerThatPanics(t *testing.T) {
	t.Parallel()
	type held struct{ Text panickyText }
	events := eventstore.NewCatalog(eventstore.TypeOf[held]("test.held"), eventstore.TypeOf[added]("test.added"))
	v := View[string, count]{Name: "fragile", Version: 1, Events: events, Folds: []Fold[string, count]{
		On(ByStream, func(c count, _ Event[held]) count { c.Events++; return c }),
	}}
	healthy := counts("healthy")
	w := newFixture(t, v, healthy)
	w.start(w.runner(Config{OnFailure: Stop, Attempts: 1}, v, healthy))
	data, err := events.Encode(held{"broken"})
	if err != nil {
		t.Fatal(err)
	}
	r, err := w.store.Append(t.Context(), eventstore.To(stream("s"), eventstore.AnyVersion, data))
	if err != nil {
		t.Fatal(err)
	}
	err = NewWaiter(w.pool, WaiterConfig{}).WaitFor(t.Context(), r.Token, v)
	if e := mustBe[*StoppedError](t, err); !strings.Contains(e.Reason, "panicked") {
		t.Errorf("got reason %q, want a panic", e.Reason)
	}
	w.wait(w.append("s", added{7}), healthy)
}

// A time outside the range of timestamptz must fail, because the driver would overflow it to a plausible time.
func TestOutOfRangeTimeStopsView(t *testing.T) {
	t.Parallel()
	type at struct{ When time.Time }
	far := time.Unix(1<<61, 0)
	v := View[string, at]{Name: "far", Version: 1, Events: testEvents, Folds: []Fold[string, at]{
		On(ByStream, func(s at, _ Event[added]) at { return at{far} }),
	}}
	w := newFixture(t, v)
	w.start(w.runner(Config{OnFailure: Stop, Attempts: 1}, v))
	err := NewWaiter(w.pool, WaiterConfig{}).WaitFor(t.Context(), w.append("s", added{7}), v)
	if e := mustBe[*StoppedError](t, err); !strings.Contains(e.Reason, "timestamptz can hold") {
		t.Errorf("got reason %q, want a range error", e.Reason)
	}
}

// Health reports a manually deleted checkpoint as "not installed", not as owned by another process.
func TestDeletedCheckpointIsReported(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for _, table := range []string{"segments", "consumers"} {
		v := counts("placeless")
		w := newFixture(t, v)
		r := w.runner(Config{}, v)
		w.start(r)
		w.wait(w.append("s", added{7}), v)
		w.exec("DELETE FROM daybook.segments")
		w.exec("DELETE FROM daybook." + table)
		w.append("s", added{7})
		livetest.Eventually(t, "the supervisor to stop the worker", func() bool {
			builds := r.snapshot()
			return len(builds) == 0 || table == "segments" && len(builds[0].Workers) == 0
		})
		if h := r.Health(t.Context()); h.Ready || !strings.Contains(h.Parts[0].Reason, "not installed") {
			t.Errorf("after deleting from %s: got health %+v, want not installed", table, h)
		}
	}
}

// The head of the log may be the position of a message instead of an event.
func TestWaitForOutboxPosition(t *testing.T) {
	t.Parallel()
	v := counts("head")
	w := newFixture(t, v)
	w.append("s", added{7})
	w.exec(`WITH n AS (SELECT nextval('daybook.log_position') AS p)
		INSERT INTO daybook.outbox (first_position, last_position, partition, topic, key, data) SELECT p, p, 0, 't', 'k', '' FROM n`)
	token, err := w.store.HeadToken(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
	defer cancel()
	mustBe[*StaleError](t, NewWaiter(w.pool, WaiterConfig{}).WaitFor(ctx, token, v))
	w.start(w.runner(Config{}, v))
	w.wait(token, v)
}
