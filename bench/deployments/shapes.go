package deployments

import (
	"fmt"
	"time"

	"github.com/daybook-go/daybook/projection"
)

// Shape is a kind of read model.
type Shape string

// The shapes of the group.
const (
	Plain    Shape = "plain"
	Indexed  Shape = "an index and a search column"
	TenViews Shape = "ten views at once"
	Tenants  Shape = "120 tenants"
	Lists    Shape = "a list in each row"
	// WholeEvents is Plain with folds of projection.Event. Apart from it and Lists, all shapes fold payloads.
	WholeEvents Shape = "plain, with folds of whole events"
	State       Shape = "a state view"
	// FirstVersion is Plain with a new name in each deployment.
	FirstVersion Shape = "a view's first version"
	// sums is the shape of [SmallSums].
	sums Shape = "one small sum"
)

// bound is the least processor time of the hand-written replay, divided by Daybook's.
func (s Shape) bound() float64 {
	return map[Shape]float64{
		Plain: 0.7, Indexed: 0.7, TenViews: 0.6, Tenants: 0.55, Lists: 0.35, WholeEvents: 0.45, State: 0.55, FirstVersion: 0.55,
	}[s]
}

// history returns the log of the shape, for a nominal number of events.
func (s Shape) history(events int) history {
	switch s {
	case Indexed, sums:
		return history{Accounts: events / 10, Length: 10}
	case Tenants:
		return history{Accounts: events / 40, Length: 20, Tenants: 120}
	}
	return history{Accounts: events / 20, Length: 20}
}

// names returns the names of the order's views.
func (o order) names() []string {
	if o.Shape == FirstVersion {
		return []string{fmt.Sprint("accounts", o.Version)}
	}
	names := []string{"accounts"}
	for n := 2; o.Shape == TenViews && n <= 10; n++ {
		names = append(names, fmt.Sprint("accounts", n))
	}
	return names
}

// viewVersion returns the Version of the order's views.
func (o order) viewVersion() int {
	if o.Shape == FirstVersion {
		return 1
	}
	return o.Version
}

// totals is the row of most shapes. The nth of several views counts each cent n times.
type totals struct{ Cents, Entries int64 }

func (t totals) add(cents int64) totals { return totals{t.Cents + cents, t.Entries + 1} }

// sum is the row of [SmallSums].
type sum struct{ Cents int64 }

// profile is the row of [Indexed] and [State].
type profile struct {
	Owner string
	Cents int64
}

func (p profile) evolve(e event) profile {
	if e, ok := e.(opened); ok {
		p.Owner = e.Owner
	}
	p.Cents += e.change()
	return p
}

// statement is the row of [Lists].
type statement struct {
	Cents  int64
	Latest []movement
}

type movement struct {
	At    time.Time
	Kind  string
	Cents int64
}

// listed is the number of movements that a statement keeps.
const listed = 5

func (s statement) add(at time.Time, cents int64) statement {
	m := movement{At: at, Kind: "credit", Cents: cents}
	if cents < 0 {
		m.Kind = "debit"
	}
	latest := append(s.Latest, m)
	return statement{s.Cents + cents, latest[max(len(latest)-listed, 0):]}
}

// views returns the views of the order.
func (o order) views() (views []projection.Definition) {
	for i, name := range o.names() {
		switch factor, version := int64(i+1), o.viewVersion(); o.Shape {
		case Indexed:
			v := viewOf(name, version, profile.evolve)
			v.Indexes, v.Search = [][]string{{"cents"}}, []string{"owner"}
			views = append(views, compatible(v))
		case State:
			views = append(views, compatible(projection.View[string, profile]{Name: name, Version: version, Folds: projection.StateOf(owned)}))
		case Lists:
			views = append(views, statements(name, version))
		case sums:
			views = append(views, compatible(viewOf(name, version, func(s sum, e event) sum { return sum{s.Cents + e.change()} })))
		case WholeEvents:
			views = append(views, compatible(projection.View[string, totals]{Name: name, Version: version, Events: events, Folds: []projection.Fold[string, totals]{
				projection.On(projection.ByStream, addTotals[opened](o.Poison)),
				projection.On(projection.ByStream, addTotals[deposited](o.Poison)),
				projection.On(projection.ByStream, addTotals[withdrawn](o.Poison)),
			}}))
		default:
			views = append(views, compatible(projection.View[string, totals]{Name: name, Version: version, Events: events, Folds: []projection.Fold[string, totals]{
				of(func(t totals, _ opened) totals { return t.add(0) }),
				of(func(t totals, e deposited) totals { return t.add(factor * e.Cents) }),
				of(func(t totals, e withdrawn) totals { return t.add(-factor * e.Cents) }),
			}}))
		}
	}
	return views
}

// viewOf returns a view that folds the payloads of all events with one function.
func viewOf[S any](name string, version int, fold func(S, event) S) projection.View[string, S] {
	return projection.View[string, S]{Name: name, Version: version, Events: events, Folds: []projection.Fold[string, S]{
		of(func(s S, e opened) S { return fold(s, e) }),
		of(func(s S, e deposited) S { return fold(s, e) }),
		of(func(s S, e withdrawn) S { return fold(s, e) }),
	}}
}

// addTotals returns a fold that fails for the event at the position poison.
func addTotals[E event](poison int64) func(totals, projection.Event[E]) totals {
	return func(t totals, e projection.Event[E]) totals {
		if e.Position.Ordinal() == poison {
			panic("the poison event")
		}
		return t.add(e.Payload.change())
	}
}

func statements(name string, version int) projection.Definition {
	return compatible(projection.View[string, statement]{Name: name, Version: version, Events: events, Folds: []projection.Fold[string, statement]{
		projection.On(projection.ByStream, addToStatement[opened]),
		projection.On(projection.ByStream, addToStatement[deposited]),
		projection.On(projection.ByStream, addToStatement[withdrawn]),
	}})
}

func addToStatement[E event](s statement, e projection.Event[E]) statement {
	return s.add(e.RecordedAt, e.Payload.change())
}

// rightSQL returns the condition that a row of the shape's nth view is right. n counts from 1.
func (s Shape) rightSQL(h history, n int) string {
	cents := fmt.Sprintf("cents = %d * %s", n, h.centsSQL())
	switch s {
	case Indexed:
		return cents + " AND owner = " + ownerSQL + " AND _search @@ ('family' || key::int % 5003)::tsquery"
	case State:
		return cents + " AND owner = " + ownerSQL
	case sums:
		return cents
	case Lists:
		return cents + fmt.Sprintf(` AND jsonb_array_length(latest) = %d AND latest -> -2 ->> 'Kind' = 'debit' AND (latest -> -1 ->> 'Cents')::int = key::int + 1
			AND (latest -> -1 ->> 'At')::timestamptz = (SELECT recorded_at FROM daybook.events WHERE position = %d + key::int)`, listed, h.size()-h.Accounts)
	case Tenants:
		cents += fmt.Sprintf(" AND tenant = 't' || key::int %% %d", h.Tenants)
	}
	return cents + fmt.Sprint(" AND entries = ", h.Length)
}
