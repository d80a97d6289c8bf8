package laws

import (
	"log/slog"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/internal/ops/browse"
	"github.com/daybook-go/daybook/internal/ops/overview"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/admin"
)

func TestSagaReadersAgree(t *testing.T) {
	type state struct{ Order string }
	start := saga.StartOn(func(e saga.Event[apptest.Placed]) state { return state{e.Stream.ID} })
	silent := saga.Define(saga.Process[state]{
		Name: "silent", Version: 1, Events: apptest.Events, Start: start,
		Steps: []saga.Step[state]{{
			Name: "pay", Pivot: true, Do: saga.Send(func(s state) (string, sagaDecide) { return s.Order, sagaDecide{} }),
			Succeeded: []saga.Answer[state]{saga.On(func(s state, _ saga.Event[apptest.Paid]) state { return s })},
		}},
	})
	payout := saga.Define(saga.Flow[state]{
		Name: "payout", Version: 1, Events: apptest.Events, Start: start,
		Reactions: []saga.Reaction[state]{saga.React(func(s state, _ saga.Event[apptest.Placed], fx *saga.Effects) state {
			fx.Send(saga.Item("pay", "ann"), "ann", sagaDecide{sagaRefuses})
			fx.Send(saga.Item("pay", "bob"), "bob", sagaDecide{})
			return s
		})},
	})
	careless := saga.Define(saga.Flow[state]{
		Name: "careless", Version: 1, Events: apptest.Events, Start: start,
		Reactions: []saga.Reaction[state]{
			saga.React(func(s state, _ saga.Event[apptest.Placed], fx *saga.Effects) state {
				fx.Send("pay", "cy", sagaDecide{sagaSucceeds})
				return s
			}),
			saga.ReactReply(func(s state, r saga.Reply, fx *saga.Effects) state {
				if r.Undo {
					fx.Compensated()
				} else {
					fx.Undo("pay", "cy", sagaDecide{sagaRefuses})
				}
				return s
			}),
		},
	})
	giveBack := saga.After("give-back", time.Minute, apptest.Events,
		saga.When(func(saga.Event[apptest.Placed]) (string, sagaDecide) { return "tea", sagaDecide{} }), saga.Unless())
	var log livetest.LogBuffer
	cfg := daybook.Config{Logger: log.Logger(), MaxConns: apptest.FewConns}
	app := daybooktest.StartAt(t, time.Now().Add(-2*time.Hour), cfg, func(app *daybook.App) {
		daybook.Command(app, "decide", apptest.RegisterOrders(app), func(c sagaDecide, _ apptest.Order) ([]apptest.Event, error) {
			if c.Fate == sagaSucceeds {
				return []apptest.Event{apptest.Paid{}}, nil
			}
			_, err := c.decide(sagaBook{})
			return nil, err
		})
		app.Sagas(silent, payout, careless, giveBack)
	})
	app.FailOnDrops(t)
	ctx := t.Context()
	read := func(name string) saga.Progress[state] {
		p, err := daybook.ReadSaga[state](ctx, app.App, name, "1")
		livetest.Check(t, err)
		return p
	}
	apptest.PlaceOrder(t, app.App, "1")
	apptest.PlaceOrder(t, app.App, "2")
	app.Advance(t, time.Hour)
	if read("silent").Stuck {
		t.Error("the instance is stuck before its answer is overdue")
	}
	app.Advance(t, time.Hour)

	t.Run("a command without events", func(t *testing.T) {
		status, err := overview.Read(ctx, app.Pool, "daybook")
		livetest.Check(t, err)
		n := slices.IndexFunc(status.Sagas, func(s overview.Saga) bool { return s.Saga == "silent" })
		if s := status.Sagas[n]; s.Stuck != 2 || s.StuckBy[admin.ReasonReplyOverdue] != 2 || !read("silent").Stuck {
			t.Errorf("got the status %+v and the progress %+v, want both instances stuck", s, read("silent"))
		}
		found, err := browse.Reader{DB: app.Pool, Schema: "daybook"}.Search(ctx, browse.SearchQuery{Text: "1"})
		if !slices.ContainsFunc(found.Sagas, func(s browse.Saga) bool { return s.Name == "silent" && s.State == "stuck" }) {
			t.Errorf("the search finds %+v and %v, want a stuck instance", found.Sagas, err)
		}
	})
	t.Run("commands of one name", func(t *testing.T) {
		p := read("payout")
		if items := p.Steps[0].Items; !p.Stuck || len(items) != 2 || items[0].Status != saga.Refused || items[1].Status != saga.Completed {
			t.Errorf("got %+v, want a stuck flow with a refused and a completed command", p)
		}
		why, err := admin.Explain(ctx, app.Pool, "payout", "1")
		if err != nil || len(why.Problems) != 1 || why.Problems[0].Step != "pay#1" {
			t.Errorf("got the problems %+v and %v, want one of pay#1", why.Problems, err)
		}
	})
	t.Run("an ending after a refused undo", func(t *testing.T) {
		if p := read("careless"); !p.Stuck {
			t.Errorf("got %+v, want a stuck flow", p)
		}
	})
	t.Run("equal delayed commands", func(t *testing.T) {
		const sql = "SELECT stuck_text FROM daybook.sagas WHERE saga = 'give-back' AND stuck <> ''"
		if held := livetest.QueryColumn[string](t, app.Pool, sql); len(held) != 1 || !strings.Contains(held[0], "saga.KeyedBy") {
			t.Errorf("got the held events %q, want one with its remedy", held)
		}
	})
}

func TestSagaFlowsThatLeaveAnEffect(t *testing.T) {
	p := sagaProgram{Tenants: []string{""}, Flows: []sagaScript{
		{ID: "one-name", Hasty: true, Waves: [][]sagaSend{{{"pay", "ann", sagaRefuses}, {"pay", "bob", sagaSucceeds}, {"pay", "cy", sagaSucceeds}}}},
		{ID: "two-names", Hasty: true, Waves: [][]sagaSend{{{"pay", "ann", sagaRefuses}, {"tell", "bob", sagaSucceeds}}}},
		{ID: "refused-undo", Waves: [][]sagaSend{{{"pay", "ann", sagaRefuses}, {"pay", "bob", sagaIrreversible}}}},
	}}
	for _, violation := range sagaRun(t, p, nil) {
		t.Error(violation)
	}
}

// The undo of the second member is sent before its reply is read.
func TestSagaDoesNotUndoWhatNeverPassedItsValidation(t *testing.T) {
	group := sagaStep{Name: "both", Form: sagaTogether, Members: []sagaStep{{Name: "a", Form: sagaDecision}, {Name: "b", Form: sagaDecision}}}
	p := sagaProcess{Name: "group", Steps: []sagaStep{group}}
	for n, fates := range []map[string]sagaFate{
		{"a": sagaRefuses, "b": sagaIsInvalid}, {"a": sagaIsInvalid, "b": sagaIsInvalid}, {"a": sagaRefuses, "b": sagaPanicsEarly}, {"a": sagaRefuses, "b": sagaIsFree},
	} {
		p.Orders = append(p.Orders, sagaOrder{Process: p.Name, ID: strconv.Itoa(n), Fates: fates})
	}
	for _, violation := range sagaRun(t, sagaProgram{Tenants: []string{""}, Queued: true, Processes: []sagaProcess{p}}, nil) {
		t.Error(violation)
	}
}

func TestSagaWhoseUndoReportsASuccessIsStuck(t *testing.T) {
	type booking struct{ Count int }
	var none struct{}
	book := func(count int) saga.Command[struct{}] {
		return saga.Send(func(struct{}) (string, booking) { return "ann", booking{count} })
	}
	booked := saga.KeyOf(func(saga.Event[sagaBooked]) string { return "1" })
	var books *aggregate.Repository[sagaBook, any]
	app := daybooktest.Start(t, daybook.Config{Logger: slog.New(slog.DiscardHandler)}, func(app *daybook.App) {
		books = daybook.Aggregate(app, aggregate.Define("book", sagaBook.evolve, sagaEvents))
		daybook.Command(app, "book", books, func(c booking, _ sagaBook) ([]any, error) { return []any{sagaBooked(c)}, nil })
		daybook.Command(app, "decide", books, sagaDecide.decide)
		app.Sagas(saga.Define(saga.Process[struct{}]{
			Name: "echo", Version: 1, Events: sagaEvents, Start: saga.StartOn(func(saga.Event[sagaCancelled]) struct{} { return none }),
			Steps: []saga.Step[struct{}]{
				{Name: "debit", Do: book(1), Undo: book(-1), Succeeded: []saga.Answer[struct{}]{
					saga.OnKey(booked, func(struct{}, saga.Event[sagaBooked]) struct{} { return none }),
				}},
				{Name: "ship", Pivot: true, Do: saga.Send(func(struct{}) (string, sagaDecide) { return "parcel", sagaDecide{sagaRefuses} })},
			},
		}))
	})
	_, err := books.Handle(t.Context(), "1", func(sagaBook) ([]any, error) { return []any{sagaCancelled{}}, nil })
	livetest.Check(t, err)
	livetest.Until(t, app.Pool, "the instance is stuck", "SELECT EXISTS (SELECT FROM daybook.sagas WHERE stuck_step = 'late_debit')")
	app.Settle(t)
	if ann, err := books.Load(t.Context(), "ann"); err != nil || ann.Version != 2 || ann.State.Count != 0 {
		t.Errorf("got %+v and %v, want one debit and one credit", ann, err)
	}
}
