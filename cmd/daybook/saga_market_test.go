package main

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/admin"
)

// The sagas of the market send every command to a stall. The stall "closed" is closed, and "deleted" is deleted. The stall
// "silent" records no event, "broken" refuses until it is repaired, and "down" fails with an unknown outcome.
type (
	stallEvent  any
	stallUsed   struct{}
	stallClosed struct{}
	stall       struct{}

	useStall   struct{ Stall, Item string }
	closeStall struct{}
	callStall  struct{}

	// errandPlan starts a saga, and is its state. The command Step goes to Stall, and all others to a stall that works.
	errandPlan struct {
		ID, Step, Stall string
		Items           []string // those that start with "sold" are sold out
		ShipAfter       time.Time
	}
	basketOpened    errandPlan
	rentalOpened    errandPlan
	reminderSet     errandPlan
	callbackSet     errandPlan
	basketApproved  struct{}
	basketSigned    struct{}
	basketCancelled struct{}
)

var (
	stallEvents  = eventstore.NewCatalog(eventstore.TypeOf[stallUsed]("stall.used"), eventstore.TypeOf[stallClosed]("stall.closed"))
	stallType    = aggregate.Define("stall", func(s stall, _ stallEvent) stall { return s }, stallEvents, aggregate.ClosedBy[stallClosed]())
	marketEvents = eventstore.NewCatalog(
		eventstore.TypeOf[stallUsed]("stall.used"), eventstore.TypeOf[basketOpened]("basket.opened"),
		eventstore.TypeOf[rentalOpened]("rental.opened"), eventstore.TypeOf[reminderSet]("reminder.set"),
		eventstore.TypeOf[callbackSet]("callback.set"), eventstore.TypeOf[basketApproved]("basket.approved"),
		eventstore.TypeOf[basketSigned]("basket.signed"), eventstore.TypeOf[basketCancelled]("basket.cancelled"))
)

func (p errandPlan) command(step, item string) (string, useStall) {
	if step == p.Step {
		return p.Stall, useStall{Stall: p.Stall}
	}
	return "open", useStall{Item: item}
}

func byErrand[E any]() saga.Answer[errandPlan] {
	return saga.OnKey(saga.KeyOf(func(e saga.Event[E]) string { return e.Stream.ID }), func(p errandPlan, _ saga.Event[E]) errandPlan { return p })
}

func basketSaga() saga.Definition {
	type answers = []saga.Answer[errandPlan]
	send := func(step string) saga.Command[errandPlan] {
		return saga.Send(func(p errandPlan) (string, useStall) { return p.command(step, "") })
	}
	only := func(step string) func(errandPlan) bool { return func(p errandPlan) bool { return p.Step == step } }
	return saga.Define(saga.Process[errandPlan]{
		Name: "basket", Version: 1, Events: marketEvents,
		Start:    saga.StartOn(func(e saga.Event[basketOpened]) errandPlan { return errandPlan(e.Payload) }),
		CancelOn: answers{byErrand[basketCancelled]()}, CancelRefused: send("too late"),
		Steps: []saga.Step[errandPlan]{
			{Name: "hold", Do: send("hold"), Undo: send("release")},
			{
				Name: "reserve", Each: func(p errandPlan) []string { return p.Items },
				Do:   saga.SendEach(func(p errandPlan, item string) (string, useStall) { return p.command("reserve", item) }),
				Undo: saga.SendEach(func(p errandPlan, _ string) (string, useStall) { return p.command("unreserve", "") }),
			},
			{
				Name: "review", If: only("review"), Do: saga.Wait[errandPlan](), Earlier: saga.CountEarlier, Succeeded: answers{byErrand[basketApproved]()},
				Deadline: 48 * time.Hour, NothingToUndo: "only waits",
			},
			{Name: "grace", Do: saga.Until(func(p errandPlan) time.Time { return p.ShipAfter })},
			{Name: "pay", Do: send("pay"), Pivot: true, Succeeded: answers{saga.On(func(p errandPlan, _ saga.Event[stallUsed]) errandPlan { return p })}},
			{Name: "ship", Do: send("ship")},
			{Name: "sign", If: only("sign"), Do: saga.Wait[errandPlan](), Earlier: saga.CountEarlier, Succeeded: answers{byErrand[basketSigned]()}, Deadline: time.Millisecond},
		},
		Completed: send("completed"), Compensated: send("compensated"),
	})
}

// rentalSaga is a flow without a ReactCancel. Only the steps "last" and "call" end it.
func rentalSaga() saga.Definition {
	return saga.Define(saga.Flow[errandPlan]{
		Name: "rental", Version: 1, Events: marketEvents,
		Start: saga.StartOn(func(e saga.Event[rentalOpened]) errandPlan { return errandPlan(e.Payload) }),
		Reactions: []saga.Reaction[errandPlan]{
			saga.React(func(p errandPlan, _ saga.Event[rentalOpened], fx *saga.Effects) errandPlan {
				switch p.Step {
				case "report":
					fx.Stuck("check", "the customer is unknown")
				case "call":
					fx.Call("quote")
				case "timer":
					fx.After("broken", 0)
				case "last":
					fx.Send("last", p.Stall, useStall{Stall: p.Stall})
					fx.Complete()
				default:
					to, command := p.command("use", "")
					fx.Send("use", to, command)
				}
				return p
			}),
			saga.React(func(p errandPlan, _ saga.Event[stallUsed], fx *saga.Effects) errandPlan {
				if p.Step == "return" {
					fx.Undo("use", p.Stall, useStall{Stall: p.Stall})
				}
				return p
			}),
			saga.ReactCall("quote", func(context.Context, errandPlan, saga.Invocation) (int, error) {
				return 0, bus.Permanent(errors.New("no such tariff"))
			}, func(p errandPlan, _ int, fx *saga.Effects) errandPlan {
				fx.Complete()
				return p
			}),
			saga.ReactTimer("broken", func(errandPlan, *saga.Effects) errandPlan { panic("broken") }),
		},
	})
}

// market is a running App with these sagas.
type market struct {
	t        *testing.T
	pool     *pgxpool.Pool
	store    *pgstore.Store
	app      *daybook.App
	repaired atomic.Bool
}

func newMarket(t *testing.T) *market {
	m := &market{t: t, pool: pgtest.New(t)}
	m.store = livetest.Store(t, m.pool, pgstore.Config{})
	m.start()
	return m
}

// failAtDownStall gives up the commands of the stall "down", so that their outcome is unknown.
func failAtDownStall(next bus.Handler) bus.Handler {
	return func(ctx context.Context, c *bus.Command) (bus.Reply, error) {
		if use, ok := c.Payload.(useStall); ok && use.Stall == "down" {
			return bus.Reply{}, bus.Permanent(errors.New("the line is dead"))
		}
		return next(ctx, c)
	}
}

func (m *market) start() {
	m.app = daybook.New(m.pool, daybook.Config{
		Logger:     slog.New(slog.DiscardHandler),
		Middleware: []bus.Middleware{failAtDownStall},
		Sagas:      saga.Config{Poll: 10 * time.Millisecond, RetryBase: time.Millisecond, RetryCap: 2 * time.Millisecond, Attempts: 2},
	})
	m.t.Cleanup(m.app.Close)
	stalls := daybook.Aggregate(m.app, stallType)
	daybook.Command(m.app, "stall.close", stalls, func(closeStall, stall) ([]stallEvent, error) { return []stallEvent{stallClosed{}}, nil })
	daybook.Command(m.app, "stall.use", stalls, func(c useStall, _ stall) ([]stallEvent, error) {
		switch {
		case strings.HasPrefix(c.Item, "sold"):
			return nil, errors.New("sold out")
		case c.Stall == "broken" && !m.repaired.Load():
			return nil, errors.New("out of order")
		case c.Stall == "silent":
			return nil, nil
		}
		return []stallEvent{stallUsed{}}, nil
	})
	daybook.Handle(m.app, "stall.call", func(context.Context, string, callStall) (bus.Reply, error) {
		return bus.Reply{}, bus.Permanent(errors.New("no such number"))
	}, bus.WithoutKey(), bus.CallsOut())
	m.app.Sagas(basketSaga(), rentalSaga(),
		saga.After("reminder", time.Millisecond, marketEvents,
			saga.When(func(e saga.Event[reminderSet]) (string, useStall) { return e.Payload.Stall, useStall{} }), saga.Unless()),
		saga.After("callback", time.Millisecond, marketEvents,
			saga.When(func(e saga.Event[callbackSet]) (string, callStall) { return e.Stream.ID, callStall{} }), saga.Unless()))
	apptest.Start(m.t, m.app)
}

func (m *market) append(id string, event any) {
	m.t.Helper()
	data, err := marketEvents.Encode(event)
	livetest.Check(m.t, err)
	_, err = m.store.Append(m.t.Context(), eventstore.To(eventstore.NewStreamID("errand", id), eventstore.AnyVersion, data))
	livetest.Check(m.t, err)
}

func (m *market) explain(sagaName, key string, options ...admin.ExplainOption) admin.Explanation {
	m.t.Helper()
	e, err := admin.Explain(m.t.Context(), m.pool, sagaName, key, options...)
	if !errors.Is(err, admin.ErrNoInstance) {
		livetest.Check(m.t, err)
	}
	return e
}

// until waits for an explanation. The commands of a basket run one after another, so each 50 get a new time limit.
func (m *market) until(sagaName, key string, is func(admin.Explanation) bool) (e admin.Explanation) {
	m.t.Helper()
	const answeredSQL = "SELECT count(*) FROM daybook.saga_commands WHERE replied_at IS NOT NULL"
	for reached := false; !reached; {
		next := livetest.QueryValue[int64](m.t, m.pool, answeredSQL) + 50
		livetest.Eventually(m.t, sagaName+" "+key+" reaches the expected state", func() bool {
			e = m.explain(sagaName, key)
			reached = is(e)
			return reached || livetest.QueryValue[int64](m.t, m.pool, answeredSQL) >= next
		}, func() string { return e.Sentence })
	}
	return e
}

func hasEnded(e admin.Explanation) bool { return !e.EndedAt.IsZero() }

// cli runs a subcommand of "daybook saga".
func (m *market) cli(verb string, args ...string) (string, error) {
	var out bytes.Buffer
	cmd := rootCommand(&settings{out: &out, errOut: io.Discard, pollInterval: 5 * time.Millisecond})
	cmd.SetArgs(slices.Concat([]string{"saga", verb, "--database", pgtest.URL(m.pool)}, args))
	err := cmd.ExecuteContext(m.t.Context())
	return out.String(), err
}

func (m *market) why(sagaName, key string) string {
	out, _ := m.cli("why", "--", sagaName, key) // it fails for a stuck instance
	return out
}

// remedies returns the arguments that a shell passes for each action that "saga why" prints, starting with its verb.
func (m *market) remedies(sagaName, key string) (all [][]string) {
	m.t.Helper()
	for line := range strings.Lines(m.why(sagaName, key)) {
		if line = strings.TrimSpace(line); strings.HasPrefix(line, "daybook saga ") {
			all = append(all, runInShell(m.t, strings.Replace(line, "RESULT_JSON", "5", 1))[1:])
		}
	}
	return all
}

// apply runs an action, waits until a manager has accepted it, and returns the output.
func (m *market) apply(action ...string) string {
	m.t.Helper()
	out, err := m.cli(action[0], slices.Concat([]string{"--wait"}, action[1:])...)
	if err != nil {
		m.t.Fatalf("%q: %v\n%s", action, err, out)
	}
	return out
}
