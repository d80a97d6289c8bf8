package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/saga"
)

func wantLines(t *testing.T, name string, got []string, want ...string) {
	t.Helper()
	if diff := cmp.Diff(want, got, cmpopts.EquateEmpty()); diff != "" {
		t.Errorf("%s (-want +got):\n%s", name, diff)
	}
}

// causingStepSQL names the saga's command that has caused an event. Its ID differs between two stores.
const causingStepSQL = `(SELECT concat_ws(' ', c.key, c.step, c.direction, c.intent) FROM daybook.saga_commands c WHERE c.command::text = causation_id)`

// Rental a completes, b gets a refusal event, and c is refused by the decision's error.
func TestLocalStepsLeaveTheSameRecords(t *testing.T) {
	t.Parallel()
	run := func(budget time.Duration) *rentals {
		r := newRentals(t, withBudget(budget))
		r.onLend = func(c Lend) error {
			if c.Rental == "c" {
				return errClosedDepot
			}
			return nil
		}
		for n := range depotSize {
			r.send("empty", Lend{fmt.Sprint(n)})
		}
		r.send("a", Request{"north", "north"})
		r.send("b", Request{"south", "empty"})
		r.send("c", Request{"west", "east"})
		r.run()
		return r
	}
	queued, local := run(-1), run(localBudget)
	wantLines(t, "states", local.states(), "a completed", "b compensated", "c compensated")
	wantLines(t, "dispatched commands", local.dispatched(), "b van undo", "c van do")
	if n := len(queued.dispatched()); n != 7 {
		t.Errorf("without local steps, %d commands were dispatched, want 7", n)
	}
	for name, sql := range map[string]string{
		"history": `SELECT concat_ws(' ', h.key, h.kind, h.step, h.text, e.stream_id, e.version, e.id = h.event)
			FROM daybook.saga_history h LEFT JOIN daybook.events e USING (position) ORDER BY h.key, h.entry`,
		"commands": `SELECT concat_ws(' ', key, step, direction, intent, target, data, state, closed, replied_at IS NULL)
			FROM daybook.saga_commands ORDER BY 1`,
		"events": `SELECT concat_ws(' ', stream_id, version, type, data, tenant, actor, correlation_id, ` + causingStepSQL + `)
			FROM daybook.events ORDER BY stream_id, version`,
		"timers": "SELECT name FROM daybook.timers",
	} {
		wantLines(t, name, local.lines(sql), queued.lines(sql)...)
	}
}

// The steps of the two rentals use the same depots in opposite order.
func TestLocalStepsAreLoggedInTheirOrder(t *testing.T) {
	t.Parallel()
	r := newRentals(t, withBudget(localBudget))
	r.send("a", Request{"north", "south"})
	r.send("b", Request{"south", "north"})
	r.run()
	wantLines(t, "dispatched commands", r.dispatched())
	wantLines(t, "streams", r.lines("SELECT stream_id FROM daybook.events WHERE actor <> '' ORDER BY correlation_id, position"),
		"depot-north", "depot-south", "rental-a", "depot-south", "depot-north", "rental-b")
}

func TestSlowLocalStepDelaysNoOtherInstance(t *testing.T) {
	t.Parallel()
	r, release := newRentals(t, withBudget(20*time.Millisecond)), make(chan struct{})
	r.onLend = func(c Lend) error {
		if c.Rental == "slow" {
			<-release
		}
		return nil
	}
	r.send("slow", Request{"north", "north"})
	r.send("fast", Request{"south", "south"})
	apptest.Start(t, r.App)
	livetest.Until(t, r.pool, "the other rental completes", "SELECT EXISTS (SELECT FROM daybook.sagas WHERE key = 'fast' AND state = 'completed')")
	close(release)
	r.settle()
	wantLines(t, "states", r.states(), "fast completed", "slow completed")
	wantLines(t, "events of the slow depot", r.lines("SELECT type FROM daybook.events WHERE stream_id = 'depot-north'"), "depot.lent", "depot.lent")
}

// While a decision runs, nothing is appended yet, so readers of the log see other writers' events.
func TestDecidingLocalStepDoesNotHoldTheSafeHead(t *testing.T) {
	t.Parallel()
	r := newRentals(t, withBudget(localBudget))
	var calls atomic.Int32
	r.onLend = func(Lend) error {
		if calls.Add(1) == 2 { // the first step is decided
			store, _ := r.Open(t.Context())
			if blocker, blocked, err := livetest.Engine(store).Blocker(t.Context()); blocked || err != nil {
				t.Errorf("the safe head is held by %v (error %v)", blocker, err)
			}
		}
		return nil
	}
	r.send("a", Request{"north", "south"})
	r.run()
	wantLines(t, "dispatched commands", r.dispatched())
}

func TestConflictDefersOnlyDependentLocalSteps(t *testing.T) {
	t.Parallel()
	r := newRentals(t, withBudget(localBudget))
	var once sync.Once
	r.onLend = func(c Lend) error {
		if c.Rental == "loser" {
			once.Do(func() { r.send("north", Lend{"walk-in"}) })
		}
		return nil
	}
	r.send("loser", Request{"north", "east"})
	r.send("other", Request{"south", "west"})
	r.run()
	wantLines(t, "states", r.states(), "loser completed", "other completed")
	if got := r.dispatched(); len(got) == 0 || got[len(got)-1] != "loser van do" {
		t.Errorf("dispatched %q, want the conflicting step, and no step of the other rental", got)
	}
	wantLines(t, "loans", r.lines("SELECT stream_id FROM daybook.events WHERE type = 'depot.lent' ORDER BY 1"),
		"depot-east", "depot-north", "depot-north", "depot-south", "depot-west")
}

// The withdrawal is in the log before the saga starts, but in a later batch.
func TestLocalStepsDoNotOvertakeEvents(t *testing.T) {
	t.Parallel()
	cfg := withBudget(localBudget)
	cfg.Sagas.BatchSize = 1
	r := newRentals(t, cfg)
	r.send("a", Request{"north", "south"})
	r.send("a", Withdraw{})
	r.send("b", Request{"east", "west"})
	r.send("b", Request{"east", "west"}) // a duplicate, which must not start a second run
	r.run()
	wantLines(t, "states", r.lines("SELECT CASE WHEN kind = 'held' THEN kind ELSE key || ' ' || state END FROM daybook.sagas ORDER BY key, run"),
		"a compensated", "b completed", "held")
}

func TestLocalStepsDoNotOvertakeCommands(t *testing.T) {
	t.Parallel()
	r, release := newRentals(t, withBudget(localBudget)), make(chan struct{})
	r.onLend = func(c Lend) error {
		if c.Rental == "earlier" {
			<-release
		}
		return nil
	}
	_, err := r.Enqueue(t.Context(), "north", Lend{"earlier"})
	livetest.Check(t, err)
	r.send("a", Request{"north", "south"})
	apptest.Start(t, r.App)
	livetest.Until(t, r.pool, "the saga starts", "SELECT EXISTS (SELECT FROM daybook.sagas)")
	close(release)
	r.settle()
	wantLines(t, "actors", r.lines("SELECT actor FROM daybook.events WHERE stream_id = 'depot-north' ORDER BY version"), "", "saga:rental")
}

// The time of an event is unknown while the steps are decided.
func TestCommandGetsTheStoredTimeOfAnAnswer(t *testing.T) {
	t.Parallel()
	r := newRentals(t, withBudget(localBudget))
	r.confirm = func(s Rental) Confirm { return Confirm{s.LentAt} }
	r.send("a", Request{"north", "south"})
	r.run()
	wantLines(t, "dispatched commands", r.dispatched(), "a completed end")
	data := livetest.QueryValue[[]byte](t, r.pool, "SELECT data FROM daybook.events WHERE type = 'rental.confirmed'")
	lent := livetest.QueryValue[time.Time](t, r.pool, "SELECT recorded_at FROM daybook.events WHERE stream_id = 'depot-south'")
	want, err := rentalEvents.Encode(Confirmed{lent.UTC()})
	if err != nil || string(data) != string(want.Data) {
		t.Errorf("got the confirmation %x, want %x (error %v)", data, want.Data, err)
	}
}

func TestMiddlewareSeesLocalStepsOnlyOnRequest(t *testing.T) {
	t.Parallel()
	for budget, dispatched := range map[time.Duration]int{0: 3, localBudget: 0} {
		cfg := withBudget(budget)
		var r *rentals
		var succeeded atomic.Int32
		cfg.Middleware = []bus.Middleware{func(next bus.Handler) bus.Handler {
			return func(ctx context.Context, c *bus.Command) (bus.Reply, error) {
				reply, err := next(ctx, c)
				stored := livetest.QueryValue[bool](t, r.pool, "SELECT EXISTS (SELECT FROM daybook.events WHERE causation_id = $1)", c.ID.String())
				if err != nil || !stored || reply.Token.IsZero() || reply.Version == 0 {
					t.Errorf("%s returned %+v and error %v; its events are committed: %t", c.Type, reply, err, stored)
				}
				succeeded.Add(1)
				return reply, err
			}
		}}
		r = newRentals(t, cfg)
		r.send("a", Request{"north", "north"})
		r.run()
		livetest.Eventually(t, "the middleware sees all commands", func() bool { return succeeded.Load() == 4 })
		if got := r.dispatched(); len(got) != dispatched {
			t.Errorf("with a LocalBudget of %v, dispatched %q, want %d commands", budget, got, dispatched)
		}
	}
}

func TestDefaultAppRunsLocalSteps(t *testing.T) {
	t.Parallel()
	r := newRentals(t, daybook.Config{})
	r.run()
	r.awaitLocalStep()
}

// awaitLocalStep requests rentals until one has a local step. A slow machine may miss the default budget.
func (r *rentals) awaitLocalStep() {
	r.t.Helper()
	n := 0
	livetest.Eventually(r.t, "a step meets the default budget", func() bool {
		n++
		r.send(fmt.Sprint(n), Request{fmt.Sprint("van", n), fmt.Sprint("trailer", n)})
		r.settle()
		return len(r.dispatched()) < 3*n
	})
}

func TestAuthorizeAndLogKeepLocalSteps(t *testing.T) {
	t.Parallel()
	allow := bus.Authorize(func(context.Context, *bus.Command) error { return nil })
	r := newRentals(t, daybook.Config{Middleware: []bus.Middleware{bus.Log(slog.New(slog.DiscardHandler)), allow, bus.Validate()}})
	r.run()
	r.awaitLocalStep()
}

// Rental a completes, the check forbids the step of banned, and the decision refuses that of closed.
func TestLocalStepsAreAuthorizedAndLoggedOnce(t *testing.T) {
	t.Parallel()
	run := func(budget time.Duration) (*rentals, *commandLog) {
		log, cfg := &commandLog{Handler: slog.DiscardHandler}, withBudget(budget)
		cfg.Middleware = []bus.Middleware{bus.Log(slog.New(log)), bus.Authorize(func(_ context.Context, c *bus.Command) error {
			if c.Payload == (Lend{"banned"}) && c.Metadata.Actor == "saga:rental" {
				return errors.New("not for this customer")
			}
			return nil
		})}
		r := newRentals(t, cfg)
		r.onLend = func(c Lend) error {
			if c.Rental == "closed" {
				return errClosedDepot
			}
			return nil
		}
		r.send("a", Request{"north", "south"})
		r.send("banned", Request{"east", "east"})
		r.send("closed", Request{"west", "west"})
		r.run()
		return r, log
	}
	_, queued := run(-1)
	r, local := run(localBudget)
	wantLines(t, "states", r.states(), "a completed", "banned compensated", "closed compensated")
	wantLines(t, "loans", r.lines("SELECT stream_id FROM daybook.events WHERE type = 'depot.lent' ORDER BY 1"), "depot-north", "depot-south")
	if got := r.dispatched(); !slices.Contains(got, "banned van do") || strings.HasPrefix(got[0], "a ") {
		t.Errorf("dispatched %q, want the forbidden step, and no step of rental a", got)
	}
	want := queued.sorted()
	livetest.Eventually(t, "the local steps are logged", func() bool { return len(local.sorted()) >= len(want) })
	wantLines(t, "log", local.sorted(), want...)
	if !slices.Contains(want, "depot.lend INFO forbidden") || !slices.Contains(want, "rental.confirm INFO done") {
		t.Errorf("the log %q lacks the forbidden step or the final command", want)
	}
}

// commandLog collects the type, level and outcome of each line of bus.Log.
type commandLog struct {
	slog.Handler
	mu    sync.Mutex
	lines []string
}

func (*commandLog) Enabled(context.Context, slog.Level) bool { return true }

func (l *commandLog) Handle(_ context.Context, record slog.Record) error {
	values := map[string]string{}
	for a := range record.Attrs {
		values[a.Key] = a.Value.String()
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.lines = append(l.lines, values["type"]+" "+record.Level.String()+" "+values["outcome"])
	return nil
}

func (l *commandLog) sorted() []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Sorted(slices.Values(l.lines))
}

// Rentals compete for a few depots with each other and with direct commands. Some decisions fail at first.
func TestLocalStepsKeepInvariantsUnderContention(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	const count, depots = 240, 12
	r, random := newRentals(t, withBudget(localBudget)), rand.New(rand.NewPCG(1, 16))
	var calls atomic.Int32
	r.onLend = func(Lend) error {
		if calls.Add(1)%17 == 0 {
			return bus.RetryAfter(0, errors.New("try again"))
		}
		return nil
	}
	depot := func() string { return fmt.Sprint(random.IntN(depots)) }
	for n := range count {
		if n == count/4 {
			apptest.Start(t, r.App)
		}
		id := fmt.Sprint(n)
		r.send(id, Request{"van" + depot(), "trailer" + depot()})
		if random.IntN(8) == 0 {
			_, err := r.Enqueue(t.Context(), "van"+depot(), Lend{"walk-in " + id})
			livetest.Check(t, err)
		}
	}
	r.settle()
	wantLines(t, "depots that lent too many vehicles", r.lines(fmt.Sprintf(`SELECT stream_id FROM (
		SELECT stream_id, sum(CASE type WHEN 'depot.lent' THEN 1 WHEN 'depot.returned' THEN -1 END) OVER (PARTITION BY stream_id ORDER BY version) AS n
		FROM daybook.events) e WHERE n > %d`, depotSize)))
	wantLines(t, "rentals with the wrong number of vehicles", r.lines(`SELECT s.key || ' ' || s.state FROM daybook.sagas s
		WHERE s.ended_at IS NULL OR CASE s.state WHEN 'completed' THEN 2 ELSE 0 END <> (
		SELECT coalesce(sum(CASE type WHEN 'depot.lent' THEN 1 WHEN 'depot.returned' THEN -1 END), 0) FROM daybook.events WHERE correlation_id = 'request ' || s.key)`))
	commands := livetest.QueryValue[int](t, r.pool, "SELECT count(*) FROM daybook.saga_commands")
	if started, dispatched := len(r.states()), len(r.dispatched()); started != count || dispatched == 0 || dispatched == commands {
		t.Errorf("%d of %d rentals started, and %d of %d commands were dispatched; want both paths", started, count, dispatched, commands)
	}
}

// A route's function runs when the saga appends the events, outside the bus.
func TestPanicOfARouteFailsOnlyTheLocalStep(t *testing.T) {
	t.Parallel()
	cfg := withBudget(localBudget)
	cfg.Commands.Attempts = 2
	r := newRentals(t, cfg, func(app *daybook.App) {
		app.PublishRoute(eventstore.Route{Topic: "loans", Where: func(stream eventstore.StreamID, _ eventstore.EventData) bool {
			if stream.ID == "broken" {
				panic("bug")
			}
			return true
		}}, apptest.NewRecorder())
	})
	r.send("a", Request{"north", "broken"})
	r.send("b", Request{"south", "south"})
	r.run()
	wantLines(t, "states", r.states(), "a compensated", "b completed")
	wantLines(t, "dead letters", r.lines("SELECT consumer FROM daybook.letters"))
}

// Keys would be fetched after the append, while all readers of the log wait.
func TestSagaWithPersonalFieldsHasNoLocalSteps(t *testing.T) {
	t.Parallel()
	type state struct {
		Order string `privacy:"subject"`
		Email string `privacy:"personal"`
	}
	cfg, keyset := withBudget(localBudget), filepath.Join(t.TempDir(), "keyset.json")
	livetest.Check(t, privacy.AddLocalKey(keyset))
	cfg.Privacy.KMS = privacy.LocalKeyset(keyset)
	app := daybooktest.Start(t, cfg, apptest.WithSagas(saga.Define(saga.Process[state]{
		Name: "mail", Version: 1, Events: apptest.Events,
		Start: saga.StartOn(func(e saga.Event[apptest.Placed]) state { return state{e.Stream.ID, "ann@example.com"} }),
		Steps: []saga.Step[state]{{Name: "pay", Do: saga.Send(func(s state) (string, apptest.Pay) { return s.Order, apptest.Pay{} }), Pivot: true}},
	})))
	apptest.PlaceOrder(t, app.App, "1")
	app.Settle(t)
	wantLines(t, "operations", livetest.QueryColumn[string](t, app.Pool, "SELECT type || ' ' || state FROM daybook.operations"), "order.pay done")
}
