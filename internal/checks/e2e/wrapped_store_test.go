package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/ability"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/snapshot"
)

// witness is a wrapper that notes the events that it sees stored. It declares nothing.
type witness struct {
	daybook.Store
	mu          sync.Mutex
	stored      []string
	unconfirmed atomic.Int64
}

func (w *witness) Append(ctx context.Context, writes ...eventstore.Write) (eventstore.AppendResult, error) {
	result, err := w.Store.Append(ctx, writes...)
	if err == nil {
		w.note(writes)
	} else if errors.Is(err, eventstore.ErrUnconfirmed) {
		w.unconfirmed.Add(1)
	}
	return result, err
}

func (w *witness) AppendOnce(ctx context.Context, claim eventstore.Claim, outcome eventstore.Outcome, writes ...eventstore.Write) (eventstore.Outcome, error) {
	outcome, err := w.Store.AppendOnce(ctx, claim, outcome, writes...)
	if err == nil && !outcome.Repeated {
		w.note(writes)
	}
	return outcome, err
}

func (w *witness) note(writes []eventstore.Write) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, write := range writes {
		for _, e := range write.Events {
			w.stored = append(w.stored, e.ID.String())
		}
	}
}

func (w *witness) wrap(store daybook.Store) daybook.Store {
	w.Store = store
	return w
}

// wantSeen waits, because a local step returns to the wrapper after its saga has committed.
func (w *witness) wantSeen(t *testing.T, ids []string) {
	t.Helper()
	var seen []string
	livetest.Eventually(t, "the wrapper has seen all events", func() bool {
		w.mu.Lock()
		defer w.mu.Unlock()
		seen = slices.Sorted(slices.Values(w.stored))
		return len(seen) >= len(ids)
	})
	wantLines(t, "events that the wrapper saw", seen, ids...)
}

const storedEventIDsSQL = "SELECT e.id::text FROM daybook.events e ORDER BY e.id"

// narrowWrapper has only the two methods that a repository requires, and embeds nothing.
type narrowWrapper struct {
	next          aggregate.Store
	appends, read atomic.Int64
}

func (w *narrowWrapper) Append(ctx context.Context, writes ...eventstore.Write) (eventstore.AppendResult, error) {
	w.appends.Add(1)
	return w.next.Append(ctx, writes...)
}

func (w *narrowWrapper) ReadStream(ctx context.Context, id eventstore.StreamID, r eventstore.Range) iter.Seq2[eventstore.RecordedEvent, error] {
	return func(yield func(eventstore.RecordedEvent, error) bool) {
		for e, err := range w.next.ReadStream(ctx, id, r) {
			w.read.Add(1)
			if !yield(e, err) {
				return
			}
		}
	}
}

type narrowObserver struct{ narrowWrapper }

func (o *narrowObserver) ObservedStore() eventstore.StreamReader { return o.next }

// The commit of the third rental fails once, which the wrapper must not take for a success or a conflict.
func TestObservedStoreKeepsLocalSteps(t *testing.T) {
	t.Parallel()
	var w witness
	cfg := withBudget(localBudget)
	cfg.ObserveStore = w.wrap
	r := newRentals(t, cfg)
	r.send("a", Request{"north", "north"})
	r.send("b", Request{"north", "south"})
	r.run()
	wantLines(t, "states", r.states(), "a completed", "b completed")
	wantLines(t, "dispatched commands", r.dispatched())

	livetest.Exec(t, r.pool, `CREATE SEQUENCE public.commits;
		CREATE FUNCTION public.fail_once() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
			IF nextval('public.commits') = 1 THEN RAISE serialization_failure; END IF; RETURN NULL; END $$;
		CREATE CONSTRAINT TRIGGER fail_once AFTER INSERT ON daybook.saga_commands
			INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION public.fail_once()`)
	r.send("c", Request{"west", "east"})
	r.settle()
	livetest.Eventually(t, "the wrapper has seen the failed commit", func() bool { return w.unconfirmed.Load() > 0 })
	w.wantSeen(t, r.lines(storedEventIDsSQL))
}

// lockingWrapper lets one append through at a time, as a wrapper with an unguarded counter might.
type lockingWrapper struct {
	daybook.Store
	mu sync.Mutex
}

func (w *lockingWrapper) Append(ctx context.Context, writes ...eventstore.Write) (eventstore.AppendResult, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.Store.Append(ctx, writes...)
}

// A local step holds the wrapper's lock until its saga commits, so the saga must give up on the next step.
func TestObservedStoreMayHoldALock(t *testing.T) {
	t.Parallel()
	r := newRentals(t, daybook.Config{ObserveStore: func(s daybook.Store) daybook.Store { return &lockingWrapper{Store: s} }})
	r.send("a", Request{"north", "north"})
	r.send("b", Request{"north", "south"})
	r.run()
	wantLines(t, "states", r.states(), "a completed", "b completed")
	wantLines(t, "vehicles lent", r.lines("SELECT count(*)::text FROM daybook.events WHERE type = 'depot.lent'"), "4")
}

func TestObservedStoreKeepsTheAbilitiesOfAnApp(t *testing.T) {
	t.Parallel()
	var w witness
	var log livetest.LogBuffer
	pool := pgtest.New(t)
	app := daybook.New(pool, daybook.Config{Tenants: true, Logger: log.Logger(), ObserveStore: w.wrap})
	t.Cleanup(app.Close)
	tills := daybook.Aggregate(app, plainTill, app.Snapshots(snapshot.Every(10)))
	seats := daybook.Aggregate(app, seatType)
	logins := daybook.Aggregate(app, loginType)
	livetest.Check(t, app.Migrate(t.Context()))
	ctx := apptest.AddTenant(t, app, "acme")

	if tenant, err := app.Store().(ability.TenantChecker).Tenant(ctx); tenant != "acme" {
		t.Errorf("got tenant %q and %v from the App's store, want acme", tenant, err)
	}
	paid := 0
	livetest.Eventually(t, "commands on one stream have shared a commit", func() bool {
		var callers sync.WaitGroup
		for i := range 32 {
			paid++
			var opts []aggregate.HandleOption
			if i%2 == 0 {
				opts = append(opts, aggregate.WithIdempotencyKey(fmt.Sprint(paid), aggregate.ForRequest(nil)))
			}
			if i < 2 {
				opts = append(opts, aggregate.Exclusive())
			}
			callers.Go(func() {
				if _, err := tills.Handle(ctx, "hot", tillEmits(tillPaid{1}), opts...); err != nil {
					t.Error(err)
				}
			})
		}
		callers.Wait()
		return livetest.QueryValue[int](t, pool, "SELECT count(DISTINCT xmin::text) FROM daybook.events") < paid
	})

	second := &narrowObserver{narrowWrapper{next: app.Store()}}
	reader := aggregate.NewRepository(second, plainTill)
	for range 2 {
		if got, err := reader.Load(ctx, "hot"); got.State.total() != paid {
			t.Errorf("got %+v, %v, want %d cents", got, err, paid)
		}
	}
	if n := int(second.read.Load()); n != paid+1 {
		t.Errorf("two loads read %d events, want %d, and one that confirms the cached state", n, paid)
	}

	for want := range 2 {
		_, err := aggregate.Transact(ctx, app.Store(), func(w *aggregate.Work) error {
			if got, err := seatsOfCourse.Read(w, "go"); err != nil || got != want {
				t.Errorf("the boundary: got %d, %v, want %d", got, err, want)
			}
			return seats.In(w, fmt.Sprint(want)).Decide(func(int) ([]any, error) { return []any{seatTaken{Course: "go", Student: "s"}}, nil })
		})
		livetest.Check(t, err)
	}
	_, err := logins.Handle(ctx, "a", func(string) ([]emailChanged, error) { return []emailChanged{{Email: "a@example.com"}}, nil })
	livetest.Check(t, err)
	if _, found, err := campusEmail.Owner(ctx, second, "a@example.com"); !found {
		t.Errorf("the unique key has no owner: %v", err)
	}
	w.wantSeen(t, livetest.QueryColumn[string](t, pool, storedEventIDsSQL))
	wantLines(t, "speed-ups that are off", speedupsOf(&log, ""))
}

func TestObservingStoreWithoutApp(t *testing.T) {
	onEachStore(t, func(t *testing.T, store aggregate.Store, _ snapshot.Store) {
		observer := &narrowObserver{narrowWrapper{next: store}}
		tills := aggregate.NewRepository(observer, tillType)
		_, err := tills.Handle(t.Context(), "a", tillEmits(tillPaid{1}), aggregate.WithIdempotencyKey("unseen", aggregate.ForRequest(nil)))
		apptest.WantError(t, err, "narrowObserver", "OnceAppender")
		mustHandleTill(t, tills, "a", tillEmits(tillPaid{1}))
		_, err = tills.Handle(t.Context(), "a", carryTill, aggregate.Exclusive())
		livetest.Check(t, err)
		observer.read.Store(0)
		got, err := tills.Load(t.Context(), "a")
		if err != nil || got.State.total() != 1 || observer.read.Load() != 1 {
			t.Errorf("got %+v, %v from %d events, want 1 cent from the opening event", got, err, observer.read.Load())
		}
		if n := observer.appends.Load(); n != 2 {
			t.Errorf("the wrapper saw %d appends, want the plain one and the one under a lock", n)
		}
	})
}

// speedupsOf returns the speed-ups that are logged as off in a line that has all of parts.
func speedupsOf(log *livetest.LogBuffer, parts ...string) (names []string) {
	for line := range strings.Lines(log.String()) {
		_, rest, found := strings.Cut(line, " speedup=")
		if found && !slices.ContainsFunc(parts, func(part string) bool { return !strings.Contains(line, part) }) {
			name, _, _ := strings.Cut(rest, " subject=")
			names = append(names, strings.Trim(name, `"`))
		}
	}
	return names
}

func TestRepositoriesReportTheSpeedupsThatTheyLack(t *testing.T) {
	t.Parallel()
	var log livetest.LogBuffer
	app := daybook.New(pgtest.New(t), daybook.Config{Logger: log.Logger(), MaxConns: apptest.FewConns})
	t.Cleanup(app.Close)
	define := func(category string) *aggregate.Type[till, tillEvent] {
		return aggregate.Define(category, till.evolve, tillEvents)
	}
	type pointing struct{ last *tillEvent }
	type zoned struct{ Times []*time.Time }

	aggregate.NewRepository(&witness{Store: app.Store()}, tillType)
	named := aggregate.NewRepository(&narrowWrapper{next: app.Store()}, define("named"), aggregate.WithCache(1<<20))
	daybook.Aggregate(app, define("uncached"), aggregate.WithCache(0))
	daybook.Aggregate(app, define("unqueued"), aggregate.WithoutLanes())
	daybook.Aggregate(app, define("unretried"), aggregate.WithRetry(aggregate.Retry{Retries: -1}))
	daybook.Aggregate(app, aggregate.Define("pointing", func(_ pointing, e tillEvent) pointing { return pointing{&e} }, tillEvents))
	zones := daybook.Aggregate(app, aggregate.Define("zoned", func(zoned, tillEvent) zoned {
		return zoned{[]*time.Time{new(time.Unix(0, 0).In(time.FixedZone("east", 3600)))}}
	}, tillEvents))
	livetest.Check(t, app.Migrate(t.Context()))
	store, err := app.Open(t.Context())
	livetest.Check(t, err)
	wantLines(t, "a wrapper", speedupsOf(&log, "*e2e_test.witness", "ObservedStore"), "cache", "shared commits", "periods")
	wantLines(t, "no cache", speedupsOf(&log, "uncached", "WithCache(0)"), "cache")
	wantLines(t, "no lanes", speedupsOf(&log, "unqueued", "WithoutLanes"), "shared commits")
	wantLines(t, "no retries", speedupsOf(&log, "unretried", "Retries"), "shared commits")
	wantLines(t, "a state that cannot be copied", speedupsOf(&log, "pointing", "last"), "cache", "shared commits")

	for range 3 {
		aggregate.NewRepository(store, define("opened"))
		mustHandleTill(t, named, "a", tillEmits(tillPaid{1}))
		_, err := zones.Handle(t.Context(), "a", func(zoned) ([]tillEvent, error) { return []tillEvent{tillPaid{1}}, nil })
		livetest.Check(t, err)
	}
	wantLines(t, "the store of Open", speedupsOf(&log, "opened", "daybook.Aggregate"), "cache")
	wantLines(t, "a wrapper that embeds nothing", speedupsOf(&log, "*e2e_test.narrowWrapper"), "shared commits")
	wantLines(t, "a value that cannot be copied", speedupsOf(&log, "zoned", "Times", "UTC"), "cache", "shared commits")
}

func TestObserveStoreMustReturnAStore(t *testing.T) {
	t.Parallel()
	app := daybook.New(pgtest.New(t), daybook.Config{ObserveStore: func(daybook.Store) daybook.Store { return nil }})
	t.Cleanup(app.Close)
	daybook.Aggregate(app, plainTill)
	apptest.WantError(t, app.Migrate(t.Context()), "Config.ObserveStore: the result is nil")
}
