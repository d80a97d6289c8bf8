package main

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/admin"
)

// The saga "bazaar" has children. Faults lists the calls that do not succeed, as in "label refuses" or "release fails".
// A call that fails works again once the market is repaired. "accept waits" and "accept lapses" make a seller silent.
type (
	bazaarOrder struct {
		Sellers []string
		Parts   map[string]bazaarPart
		Faults  []string
		Trip    bool
	}
	bazaarPart struct {
		Items, Faults []string
	}
	bazaarAccepted struct{ Seller string }
)

var bazaarEvents = eventstore.NewCatalog(eventstore.TypeOf[bazaarOrder]("bazaar.ordered"), eventstore.TypeOf[bazaarAccepted]("bazaar.accepted"))

func (o bazaarOrder) has(fault string) bool { return slices.Contains(o.Faults, fault) }
func (p bazaarPart) has(fault string) bool  { return slices.Contains(p.Faults, fault) }

func (o bazaarOrder) with(seller string, faults ...string) bazaarOrder {
	return o.selling(seller, []string{"tea"}, faults...)
}

func (o bazaarOrder) selling(seller string, items []string, faults ...string) bazaarOrder {
	if o.Parts == nil {
		o.Parts = map[string]bazaarPart{}
	}
	o.Sellers = append(o.Sellers, seller)
	o.Parts[seller] = bazaarPart{Items: items, Faults: faults}
	return o
}

type hasFaults interface{ has(fault string) bool }

func bazaarCall[S hasFaults](m *market, name string) saga.Command[S] {
	return saga.Call(func(_ context.Context, s S, _ saga.Invocation) (int, error) {
		switch {
		case s.has(name + " refuses"):
			return 0, bus.Refuse("sold_out", errors.New("none left"))
		case s.has(name+" fails") && !m.repaired.Load():
			return 0, bus.Permanent(errors.New("the line is dead"))
		}
		return 0, nil
	}, nil)
}

func bazaarStep[S hasFaults](m *market, name, undo string) saga.Step[S] {
	step := saga.Step[S]{Name: name, Do: bazaarCall[S](m, name)}
	if undo != "" {
		step.Undo = bazaarCall[S](m, undo)
	}
	return step
}

func bazaarSaga(m *market) saga.Definition {
	type steps = []saga.Step[bazaarOrder]
	ofOrder, ofPart := bazaarStep[bazaarOrder], bazaarStep[bazaarPart]
	parts := func(o *bazaarOrder) *map[string]bazaarPart { return &o.Parts }
	sellers := func(o bazaarOrder) []string { return o.Sellers }
	bySeller := saga.ItemKeyOf(func(e saga.Event[bazaarAccepted]) (key, item string) { return e.Stream.ID, e.Payload.Seller })

	reserve := ofPart(m, "reserve", "release")
	reserve.Each = func(p bazaarPart) []string { return p.Items }
	accept := saga.Step[bazaarPart]{
		Name: "accept", Do: saga.Wait[bazaarPart](), Earlier: saga.CountEarlier, NothingToUndo: "only waits",
		If:        func(p bazaarPart) bool { return p.has("accept waits") || p.has("accept lapses") },
		Succeeded: []saga.Answer[bazaarPart]{saga.OnKey(bySeller, func(p bazaarPart, _ saga.Event[bazaarAccepted]) bazaarPart { return p })},
		DeadlineAt: func(p bazaarPart) time.Time {
			if p.has("accept lapses") {
				return time.Unix(1, 0)
			}
			return time.Date(2100, 1, 1, 0, 0, 0, 0, time.UTC)
		},
	}
	charge, engrave := ofOrder(m, "charge", ""), ofOrder(m, "engrave", "")
	charge.Pivot = true
	engrave.Pivot = true
	return saga.Define(saga.Process[bazaarOrder]{
		Name: "bazaar", Version: 1, Events: bazaarEvents,
		Start: saga.StartOn(func(e saga.Event[bazaarOrder]) bazaarOrder { return e.Payload }),
		Steps: steps{
			{
				Name: "seller", Each: sellers, Do: saga.Child(parts, []saga.Step[bazaarPart]{reserve, accept, ofPart(m, "label", "void")}),
				Optional: true,
				OnItemRefusal: func(o bazaarOrder, seller, _ string) bazaarOrder {
					o.Sellers = slices.DeleteFunc(slices.Clone(o.Sellers), func(s string) bool { return s == seller })
					return o
				},
			},
			{Name: "book", If: func(o bazaarOrder) bool { return o.Trip }, Together: steps{
				{Name: "flight", Steps: steps{ofOrder(m, "seat", "unseat"), ofOrder(m, "meal", "unmeal")}},
				{Name: "hotel", Steps: steps{ofOrder(m, "room", "unroom"), ofOrder(m, "spa", "unspa")}},
			}},
			charge,
			{Name: "ship", Each: sellers, Do: saga.Child(parts, []saga.Step[bazaarPart]{ofPart(m, "post", "")})},
			{Name: "gift", Optional: true, Steps: steps{ofOrder(m, "wrap", "unwrap"), engrave, ofOrder(m, "deliver", "")}},
		},
	})
}

// newBazaar returns a market whose only saga is "bazaar".
func newBazaar(t *testing.T) *market {
	m := &market{t: t, pool: pgtest.New(t)}
	m.store = livetest.Store(t, m.pool, pgstore.Config{})
	m.app = daybook.New(m.pool, daybook.Config{Logger: slog.New(slog.DiscardHandler), Sagas: saga.Config{Poll: 10 * time.Millisecond}})
	t.Cleanup(m.app.Close)
	m.app.Sagas(bazaarSaga(m))
	apptest.Start(t, m.app)
	return m
}

// place starts an order, and returns its explanation once it has come to rest.
func (m *market) place(key string, order bazaarOrder) admin.Explanation {
	m.t.Helper()
	data, err := bazaarEvents.Encode(order)
	livetest.Check(m.t, err)
	_, err = m.store.Append(m.t.Context(), eventstore.To(eventstore.NewStreamID("order", key), eventstore.AnyVersion, data))
	livetest.Check(m.t, err)
	return m.atRest(key)
}

func (m *market) atRest(key string) admin.Explanation {
	m.t.Helper()
	return m.until("bazaar", key, func(e admin.Explanation) bool {
		open := slices.ContainsFunc(e.Commands, func(c admin.CommandInfo) bool { return c.RepliedAt.IsZero() && !c.Closed })
		due := slices.ContainsFunc(e.Timers, func(t admin.TimerInfo) bool { return t.DueAt.Before(e.At) })
		return e.State != "" && !open && !due
	})
}

// remedy returns the printed action with a verb, which has --refused if the verb is "refuse". It is nil if there is none.
func (m *market) remedy(key, verb string) []string {
	m.t.Helper()
	for _, action := range m.remedies("bazaar", key) {
		if refuses := slices.Contains(action, "--refused"); refuses && verb == "refuse" || !refuses && action[0] == verb {
			return action
		}
	}
	return nil
}

// follow applies a printed action, and returns the explanation once the order has come to rest.
func (m *market) follow(key, verb string) admin.Explanation {
	m.t.Helper()
	action := m.remedy(key, verb)
	if action == nil {
		m.t.Fatalf("no remedy is %q:\n%s", verb, m.why("bazaar", key))
	}
	m.apply(action...)
	return m.atRest(key)
}

func rejectTexts(t *testing.T, got string, unwanted ...string) {
	t.Helper()
	for _, text := range unwanted {
		if strings.Contains(got, text) {
			t.Errorf("%q is unwanted in:\n%s", text, got)
		}
	}
}
