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
)

// bound is the least processor time of the hand-written replay, divided by Daybook's.
func (s Shape) bound() float64 {
	return map[Shape]float64{Plain: 0.55, Indexed: 0.55, TenViews: 0.4, Tenants: 0.45, Lists: 0.35}[s]
}

// history returns the log of the shape, for a nominal number of events.
func (s Shape) history(events int) history {
	switch s {
	case Indexed:
		return history{Accounts: events / 10, Length: 10}
	case Tenants:
		return history{Accounts: events / 40, Length: 20, Tenants: 120}
	}
	return history{Accounts: events / 20, Length: 20}
}

// names returns the names of the shape's views.
func (s Shape) names() []string {
	names := []string{"accounts"}
	for n := 2; s == TenViews && n <= 10; n++ {
		names = append(names, fmt.Sprint("accounts", n))
	}
	return names
}

// totals is the row of most shapes. The nth of several views counts each cent n times.
type totals struct{ Cents, Entries int64 }

func (t totals) add(cents int64) totals { return totals{t.Cents + cents, t.Entries + 1} }

// profile is the row of [Indexed].
type profile struct {
	Owner string
	Cents int64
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

// views returns one version of the shape's views. The fold of a totals row fails for the event at the position poison.
func (s Shape) views(version int, poison int64) (views []projection.Definition) {
	for i, name := range s.names() {
		switch s {
		case Indexed:
			views = append(views, profiles(name, version))
		case Lists:
			views = append(views, statements(name, version))
		default:
			views = append(views, compatible(projection.View[string, totals]{Name: name, Version: version, Events: events, Folds: []projection.Fold[string, totals]{
				projection.On(projection.ByStream, addTotals[opened](int64(i+1), poison)),
				projection.On(projection.ByStream, addTotals[deposited](int64(i+1), poison)),
				projection.On(projection.ByStream, addTotals[withdrawn](int64(i+1), poison)),
			}}))
		}
	}
	return views
}

func addTotals[E event](factor, poison int64) func(totals, projection.Event[E]) totals {
	return func(t totals, e projection.Event[E]) totals {
		if e.Position.Ordinal() == poison {
			panic("the poison event")
		}
		return t.add(factor * e.Payload.change())
	}
}

func profiles(name string, version int) projection.Definition {
	return compatible(projection.View[string, profile]{
		Name: name, Version: version, Events: events, Indexes: [][]string{{"cents"}}, Search: []string{"owner"},
		Folds: []projection.Fold[string, profile]{
			projection.On(projection.ByStream, func(p profile, e projection.Event[opened]) profile { return profile{e.Payload.Owner, p.Cents} }),
			projection.On(projection.ByStream, addToProfile[deposited]),
			projection.On(projection.ByStream, addToProfile[withdrawn]),
		},
	})
}

func addToProfile[E event](p profile, e projection.Event[E]) profile {
	return profile{p.Owner, p.Cents + e.Payload.change()}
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
	case Lists:
		return cents + fmt.Sprintf(` AND jsonb_array_length(latest) = %d AND latest -> -2 ->> 'Kind' = 'debit' AND (latest -> -1 ->> 'Cents')::int = key::int + 1
			AND (latest -> -1 ->> 'At')::timestamptz = (SELECT recorded_at FROM daybook.events WHERE position = %d + key::int)`, listed, h.size()-h.Accounts)
	case Tenants:
		cents += fmt.Sprintf(" AND tenant = 't' || key::int %% %d", h.Tenants)
	}
	return cents + fmt.Sprint(" AND entries = ", h.Length)
}
