package daybook_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/aggregate/commandhttp"
	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/saga"
)

type (
	potMoved  struct{ Cents int64 }
	potClosed struct{}
	fillPot   struct{ Cents int64 }
	closePot  struct{}
	pour      struct {
		From, To string
		Cents    int64
	}
	poured struct{ Left int64 }
)

var (
	errPotEmpty = errors.New("the pot is empty")
	potEvents   = eventstore.NewCatalog(eventstore.TypeOf[potMoved]("pot.moved"), eventstore.TypeOf[potClosed]("pot.closed"))
)

func potType(category string) *aggregate.Type[int64, any] {
	return aggregate.Define(category, func(cents int64, e any) int64 {
		moved, _ := e.(potMoved)
		return cents + moved.Cents
	}, potEvents, aggregate.ClosedBy[potClosed]())
}

type pots struct {
	*aggregate.Repository[int64, any]
}

func registerPots(app *daybook.App) pots {
	p := pots{daybook.Aggregate(app, potType("pot"))}
	daybook.Command(app, "pot.fill", p.Repository, func(c fillPot, _ int64) ([]any, error) { return []any{potMoved(c)}, nil })
	daybook.Command(app, "pot.close", p.Repository, func(closePot, int64) ([]any, error) { return []any{potClosed{}}, nil })
	return p
}

func (p pots) pour(_ context.Context, w *aggregate.Work, c pour) (poured, error) {
	p.In(w, c.To).Append(potMoved{c.Cents})
	from := p.In(w, c.From)
	from.Append(potMoved{-c.Cents})
	left, err := from.State()
	if left < 0 {
		return poured{}, errPotEmpty
	}
	return poured{left}, err
}

func (p pots) want(t *testing.T, cents map[string]int64) {
	t.Helper()
	for id, want := range cents {
		if got, err := p.Load(t.Context(), id); err != nil || got.State != want {
			t.Errorf("pot %s has %d cents (error %v), want %d", id, got.State, err, want)
		}
	}
}

// startPots starts an App in which the pot "a" has 100 cents.
func startPots(t *testing.T, more ...func(*daybook.App, pots)) (app *daybooktest.App, p pots) {
	t.Helper()
	app = daybooktest.Start(t, daybook.Config{}, func(app *daybook.App) {
		p = registerPots(app)
		daybook.Transaction(app, "pot.pour", p.pour, aggregate.Refuses("empty", errPotEmpty))
		for _, register := range more {
			register(app, p)
		}
	})
	_, err := app.Send(t.Context(), "a", fillPot{100})
	livetest.Check(t, err)
	return app, p
}

func TestTransactionGivesEachDuplicateTheFirstOutcome(t *testing.T) {
	t.Parallel()
	app, p := startPots(t)
	ctx := t.Context()
	var calls sync.WaitGroup
	for range 8 {
		calls.Go(func() {
			if got, reply, err := app.Call[poured](ctx, "", pour{"a", "b", 30}, bus.WithKey("k")); err != nil || got.Left != 70 || reply.Token.IsZero() {
				t.Errorf("got %+v, %+v, %v; want 70 left, and a token", got, reply, err)
			}
		})
	}
	calls.Wait()
	for range 2 {
		_, reply, err := app.Call[poured](ctx, "", pour{"a", "b", 71}, bus.WithKey("too much"))
		if !errors.Is(err, errPotEmpty) || !reply.Refused || reply.Code != "empty" {
			t.Errorf("got %+v, %v; want the refusal", reply, err)
		}
		_, err = app.Send(ctx, "a", fillPot{5})
		livetest.Check(t, err)
	}
	_, err := app.Enqueue(ctx, "", pour{"a", "b", 10})
	livetest.Check(t, err)
	app.Settle(t)
	p.want(t, map[string]int64{"a": 70, "b": 40})
}

func TestAppendToAClosedAggregateRefusesTheTransaction(t *testing.T) {
	t.Parallel()
	app, p := startPots(t)
	_, err := app.Send(t.Context(), "b", closePot{})
	livetest.Check(t, err)
	for range 2 {
		if reply, err := app.Send(t.Context(), "", pour{"a", "b", 1}, bus.WithKey("k")); !errors.Is(err, eventstore.ErrStreamClosed) || !reply.Refused {
			t.Errorf("got %+v, %v; want the refusal of the closed pot", reply, err)
		}
	}
	p.want(t, map[string]int64{"a": 100})
}

func TestCallChecksTheResultBeforeTheCommandRuns(t *testing.T) {
	t.Parallel()
	app, p := startPots(t)
	_, _, err := app.Call[string](t.Context(), "", pour{"a", "b", 1})
	apptest.WantError(t, err, "write Call[daybook_test.poured]")
	_, _, err = app.Call[poured](t.Context(), "a", fillPot{1})
	apptest.WantError(t, err, "it declares no result")
	p.want(t, map[string]int64{"a": 100})
}

func TestTransactionWritesNothingOutsideItsWork(t *testing.T) {
	t.Parallel()
	type leak struct{}
	app, p := startPots(t, func(app *daybook.App, p pots) {
		daybook.Transaction(app, "leak", func(ctx context.Context, _ *aggregate.Work, _ leak) (struct{}, error) {
			_, sent := app.Send(ctx, "a", fillPot{1}, bus.WithKey("inner"))
			_, queued := app.Enqueue(ctx, "a", fillPot{1}, bus.WithKey("inner"))
			_, handled := p.Handle(ctx, "a", func(int64) ([]any, error) { return []any{potMoved{1}}, nil })
			_, appended := app.Store().Append(ctx)
			_, loaded := p.Load(ctx, "a")
			for _, err := range []error{sent, queued, handled, appended, loaded} {
				if !errors.Is(err, aggregate.ErrMisuse) {
					t.Errorf("got %v, want ErrMisuse", err)
				}
			}
			return struct{}{}, nil
		})
	})
	if reply, err := app.Send(t.Context(), "", leak{}); err != nil || reply.Result != nil {
		t.Errorf("got %+v, %v; want a success without a result", reply, err)
	}
	app.Settle(t)
	p.want(t, map[string]int64{"a": 100})
}

func TestExpectedVersionIsCheckedOrStopsTheWrite(t *testing.T) {
	t.Parallel()
	type (
		copyPot   struct{}
		copyByOwn struct{}
		note      struct{}
	)
	app, p := startPots(t, func(app *daybook.App, p pots) {
		jars := pots{daybook.Aggregate(app, potType("jar"))}
		both := func(w *aggregate.Work) error {
			p.In(w, "a").Append(potMoved{1})
			jars.In(w, "a").Append(potMoved{1})
			return nil
		}
		daybook.Transaction(app, "copy", func(_ context.Context, w *aggregate.Work, _ copyPot) (struct{}, error) { return struct{}{}, both(w) })
		daybook.Handle(app, "own", func(ctx context.Context, _ string, _ copyByOwn) (bus.Reply, error) {
			_, err := aggregate.Transact(ctx, app.Store(), both)
			return bus.Reply{}, err
		})
		daybook.Handle(app, "note", func(ctx context.Context, _ string, _ note) (bus.Reply, error) {
			_, err := app.Store().Append(ctx, eventstore.To(eventstore.NewStreamID("note", "a"), eventstore.AnyVersion, eventstore.EventData{Type: "noted"}))
			return bus.Reply{}, err
		}, bus.WithoutKey(), bus.ChecksVersion())
	})
	if _, err := app.Send(t.Context(), "a", note{}, bus.IfVersion(eventstore.Exactly(9))); !errors.Is(err, aggregate.ErrMisuse) {
		t.Errorf("an append for any version: got %v, want ErrMisuse", err)
	}
	for i, command := range []any{copyPot{}, copyByOwn{}} {
		current := bus.IfVersion(eventstore.Exactly(eventstore.Version(1 + i)))
		for _, id := range []string{"", "a", "other"} {
			if _, err := app.Send(t.Context(), id, command, current); !errors.Is(err, aggregate.ErrMisuse) {
				t.Errorf("%T to %q: got %v, want ErrMisuse", command, id, err)
			}
		}
		if _, err := app.Send(t.Context(), "pot-a", command, bus.IfVersion(eventstore.Exactly(9))); !errors.Is(err, aggregate.ErrVersion) {
			t.Errorf("%T at another version: got %v, want ErrVersion", command, err)
		}
		reply, err := app.Send(t.Context(), "pot-a", command, current)
		if err != nil || i == 0 && (reply.Version != 2 || reply.Stream.String() != "pot-a") {
			t.Errorf("%T at its version: got %+v, %v", command, reply, err)
		}
	}
	p.want(t, map[string]int64{"a": 102})
}

func TestHandlerWithoutKeyGetsNoVersionUnlessItChecksIt(t *testing.T) {
	t.Parallel()
	type (
		ignoring struct{}
		checking struct{}
	)
	app, p := startPots(t, func(app *daybook.App, _ pots) {
		daybook.Handle(app, "ignoring", func(ctx context.Context, id string, _ ignoring) (bus.Reply, error) {
			outer, _ := bus.CommandFrom(ctx)
			return app.Send(ctx, id, fillPot{1}, bus.WithKey(outer.Key+"/fill"))
		}, bus.WithoutKey())
		daybook.Handle(app, "checking", func(ctx context.Context, id string, _ checking) (bus.Reply, error) {
			outer, _ := bus.CommandFrom(ctx)
			return app.Send(ctx, id, fillPot{10}, bus.WithKey(outer.Key+"/fill"), bus.IfVersion(*outer.Expected))
		}, bus.WithoutKey(), bus.ChecksVersion())
	})
	stale := bus.IfVersion(eventstore.Exactly(9))
	_, sendErr := app.Send(t.Context(), "a", ignoring{}, stale)
	_, enqueueErr := app.Enqueue(t.Context(), "a", ignoring{}, stale)
	stored, err := app.Bus().Prepare(t.Context(), ignoring{}, bus.To("a"))
	livetest.Check(t, err)
	stale(&stored)
	_, dispatchErr := app.Bus().Dispatch(t.Context(), stored)
	for call, err := range map[string]error{"Send": sendErr, "Enqueue": enqueueErr, "Dispatch": dispatchErr} {
		if !errors.Is(err, aggregate.ErrMisuse) || !strings.Contains(err.Error(), "bus.ChecksVersion()") {
			t.Errorf("%s: got %v, want ErrMisuse with the remedy", call, err)
		}
	}
	if _, err := app.Send(t.Context(), "a", checking{}, stale); !errors.Is(err, aggregate.ErrVersion) {
		t.Errorf("at another version: got %v, want ErrVersion", err)
	}
	_, err = app.Send(t.Context(), "a", checking{}, bus.IfVersion(eventstore.Exactly(1)))
	livetest.Check(t, err)
	_, err = app.Send(t.Context(), "a", ignoring{}, bus.IfVersion(eventstore.AnyVersion))
	livetest.Check(t, err)
	p.want(t, map[string]int64{"a": 111})

	api, err := commandhttp.New(commandhttp.Config{Bus: app.Bus(), Caller: commandhttp.Anonymous})
	livetest.Check(t, err)
	commandhttp.Command(api, "POST /checking", commandhttp.Endpoint[checking]{IfMatch: commandhttp.Required})
	commandhttp.Command(api, "POST /unversioned", commandhttp.Endpoint[ignoring]{})
	defer func() {
		if text := fmt.Sprint(recover()); !strings.Contains(text, "POST /ignoring") || !strings.Contains(text, "bus.ChecksVersion()") {
			t.Errorf("an endpoint with IfMatch: got the panic %s, want one with the pattern and the remedy", text)
		}
	}()
	commandhttp.Command(api, "POST /ignoring", commandhttp.Endpoint[ignoring]{IfMatch: commandhttp.Optional})
}

func TestDuplicateOfATransactionSurvivesReleases(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	call := func(key string, register func(*daybook.App, pots)) any {
		t.Helper()
		app := apptest.New(t, pool, func(app *daybook.App) { register(app, registerPots(app)) })
		defer app.Close()
		livetest.Check(t, app.Migrate(t.Context()))
		_, err := app.Send(t.Context(), "a", fillPot{100})
		livetest.Check(t, err)
		reply, err := app.Send(t.Context(), "", pour{"a", "b", 30}, bus.WithKey(key))
		livetest.Check(t, err)
		return reply.Result
	}
	call("by hand", func(app *daybook.App, p pots) {
		daybook.Handle(app, "pot.pour", func(ctx context.Context, _ string, c pour) (bus.Reply, error) {
			_, err := aggregate.Transact(ctx, app.Store(), func(w *aggregate.Work) error {
				w.SetResult([]byte("7")) // this is also MessagePack, for 55
				_, err := p.pour(ctx, w, c)
				return err
			})
			return bus.Reply{}, err
		}, bus.CallsOut())
	})
	asNumber := func(app *daybook.App, p pots) {
		daybook.Transaction(app, "pot.pour", func(ctx context.Context, w *aggregate.Work, c pour) (int64, error) {
			result, err := p.pour(ctx, w, c)
			return result.Left, err
		})
	}
	if got := call("by hand", asNumber); got != int64(70) {
		t.Errorf("the duplicate of a handler's command got %v, want 70", got)
	}

	first := call("typed", func(app *daybook.App, p pots) { daybook.Transaction(app, "pot.pour", p.pour) })
	type detailed struct{ Left, Cents int64 }
	got := call("typed", func(app *daybook.App, p pots) {
		daybook.Transaction(app, "pot.pour", func(ctx context.Context, w *aggregate.Work, c pour) (detailed, error) {
			result, err := p.pour(ctx, w, c)
			return detailed{result.Left, c.Cents}, err
		})
	})
	if want := (detailed{first.(poured).Left, 30}); got != want {
		t.Errorf("the duplicate with a wider result got %+v, want %+v", got, want)
	}
}

func TestPersonalResultOfATransactionIsNotStored(t *testing.T) {
	t.Parallel()
	type (
		sign struct {
			At time.Time `daybook:"now"`
		}
		signed struct {
			Member string `privacy:"subject"`
			Name   string `privacy:"personal"`
			Cents  int64
			At     time.Time
		}
	)
	app, _ := startPots(t, func(app *daybook.App, p pots) {
		daybook.Transaction(app, "sign", func(_ context.Context, w *aggregate.Work, c sign) (signed, error) {
			p.In(w, "a").Append(potMoved{1})
			cents, err := p.In(w, "a").State()
			return signed{"1", "Ada Lovelace", cents, c.At}, err
		})
	})
	first, _, err := app.Call[signed](t.Context(), "", sign{}, bus.WithKey("k"))
	livetest.Check(t, err)
	again, reply, err := app.Call[signed](t.Context(), "", sign{}, bus.WithKey("k"))
	if err != nil || !reply.Repeated || again != first || first.Name != "Ada Lovelace" || first.Cents != 101 {
		t.Errorf("got %+v and then %+v, %v; want the same result with the name", first, again, err)
	}
	if livetest.QueryValue[bool](t, app.Pool, "SELECT bool_or(position('Lovelace'::bytea IN result) > 0) FROM daybook.outcomes") {
		t.Error("an outcome has the name in clear text")
	}
}

func TestLargeResultOfADuplicateHasTheFirstTime(t *testing.T) {
	t.Parallel()
	type (
		stamp struct {
			At time.Time `daybook:"now"`
		}
		stamped struct {
			At   time.Time
			Text string
		}
	)
	app, _ := startPots(t, func(app *daybook.App, p pots) {
		daybook.Transaction(app, "stamp", func(_ context.Context, w *aggregate.Work, c stamp) (stamped, error) {
			p.In(w, "a").Append(potMoved{1})
			return stamped{c.At, strings.Repeat("x", 2<<20)}, nil
		})
	})
	first, _, err := app.Call[stamped](t.Context(), "", stamp{}, bus.WithKey("k"))
	livetest.Check(t, err)
	if again, _, err := app.Call[stamped](t.Context(), "", stamp{}, bus.WithKey("k")); err != nil || again != first {
		t.Errorf("got the time %v and then %v, %v; want the same result", first.At, again.At, err)
	}
}

func TestFailedQueryOfATransactionIsNoRefusal(t *testing.T) {
	t.Parallel()
	type lookUp struct{}
	var pool *pgxpool.Pool
	app, _ := startPots(t, func(app *daybook.App, _ pots) {
		daybook.Transaction(app, "look_up", func(ctx context.Context, _ *aggregate.Work, _ lookUp) (rates int, err error) {
			err = pool.QueryRow(ctx, "SELECT count(*) FROM rates").Scan(&rates)
			return rates, err
		})
	})
	pool = app.Pool
	if reply, err := app.Send(t.Context(), "", lookUp{}, bus.WithKey("k")); err == nil || reply.Refused {
		t.Errorf("without the table: got %+v, %v; want a failure", reply, err)
	}
	livetest.Exec(t, pool, "CREATE TABLE rates ()")
	_, err := app.Send(t.Context(), "", lookUp{}, bus.WithKey("k"))
	livetest.Check(t, err)
}

type (
	tripStarted struct{ Pot string }
	trip        struct{ Pot string }
)

// tripSaga moves 10 cents out of a pot in three steps, each of which reads what the one before has written.
func tripSaga(app *daybook.App, _ pots) {
	events := eventstore.NewCatalog(eventstore.TypeOf[tripStarted]("trip.started"))
	trips := daybook.Aggregate(app, aggregate.Define("trip", func(bool, tripStarted) bool { return true }, events))
	daybook.Command(app, "trip.start", trips, func(c trip, _ bool) ([]tripStarted, error) { return []tripStarted{tripStarted(c)}, nil })
	step := func(from, to string) saga.Step[trip] {
		return saga.Step[trip]{
			Name: "to" + to, Pivot: from == "",
			Do: saga.Send(func(s trip) (string, pour) { return "", pour{s.Pot + from, s.Pot + to, 10} }),
		}
	}
	app.Sagas(saga.Define(saga.Process[trip]{
		Name: "trip", Version: 1, Events: events,
		Start: saga.StartOn(func(e saga.Event[tripStarted]) trip { return trip(e.Payload) }),
		Steps: []saga.Step[trip]{step("", "1"), step("1", "2"), step("2", "3")},
	}))
	app.Project(projection.View[string, int64]{
		Name: "total", Version: 1, Events: potEvents, Inline: true,
		Folds: []projection.Fold[string, int64]{projection.On(
			func(projection.Event[potMoved]) string { return "all" },
			func(total int64, e projection.Event[potMoved]) int64 { return total + e.Payload.Cents },
		)},
	})
}

func TestTransactionsRunAsLocalSteps(t *testing.T) {
	t.Parallel()
	var p pots
	pool := pgtest.New(t)
	cfg := daybook.Config{}
	cfg.Sagas.LocalBudget = time.Minute // a slow machine must not defer a step
	app := daybook.New(pool, cfg)
	t.Cleanup(app.Close)
	p = registerPots(app)
	daybook.Transaction(app, "pot.pour", p.pour, aggregate.Refuses("empty", errPotEmpty))
	tripSaga(app, p)
	apptest.Start(t, app)
	_, err := app.Send(t.Context(), "a", fillPot{1000})
	livetest.Check(t, err)

	_, err = app.Send(t.Context(), "alone", trip{"a"})
	livetest.Check(t, errors.Join(err, apptest.WaitIdle(t, app)))
	p.want(t, map[string]int64{"a": 990, "a1": 0, "a2": 0, "a3": 10})
	if n := countRows(t, pool, "daybook.outcomes"); n != 0 {
		t.Errorf("the store has %d outcomes, want none because every step is local", n)
	}

	var trips sync.WaitGroup
	for i := range 40 { // they all use the same four pots
		trips.Go(func() {
			if _, err := app.Send(t.Context(), fmt.Sprint(i), trip{"a"}); err != nil {
				t.Error(err)
			}
		})
	}
	trips.Wait()
	livetest.Check(t, apptest.WaitIdle(t, app))
	p.want(t, map[string]int64{"a": 590, "a1": 0, "a2": 0, "a3": 410})
	if n := countRows(t, pool, "daybook.events WHERE type = 'pot.moved'"); n != 1+41*6 {
		t.Errorf("the pots have %d events, want %d", n, 1+41*6)
	}
	if n := countRows(t, pool, "readmodels.total WHERE value = 1000"); n != 1 {
		t.Error("the inline view has another total than 1000")
	}
}

func countRows(t *testing.T, pool *pgxpool.Pool, from string) int {
	t.Helper()
	return livetest.QueryValue[int](t, pool, "SELECT count(*) FROM "+from)
}
