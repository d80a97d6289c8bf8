package reports

import (
	"github.com/govalues/decimal"

	"github.com/daybook-go/daybook/examples/ledger/account"
	"github.com/daybook-go/daybook/examples/ledger/entry"
	"github.com/daybook-go/daybook/examples/ledger/journal"
	"github.com/daybook-go/daybook/projection"
)

// Place is the key of [Balances]: an account and a commodity.
type Place struct {
	Account   string
	Commodity string
}

// Day is the key of [Movements]. Date is the posting's date, not the date of the import.
type Day struct {
	Account   string
	Commodity string
	Date      journal.Date
}

// Sum is the total of the amounts posted under a [Place] or a [Day].
type Sum struct {
	Amount decimal.Decimal
}

func placeKey(e account.Posted, from projection.Origin) Place {
	return Place{Account: from.Stream.ID, Commodity: e.Commodity}
}

func dayKey(e account.Posted, from projection.Origin) Day {
	return Day{Account: from.Stream.ID, Commodity: e.Commodity, Date: e.Date}
}

func (s Sum) posted(e account.Posted) Sum {
	sum, err := journal.Add(s.Amount, e.Amount)
	if err != nil {
		panic(err) // accounts refuse such amounts, and a stopped view is better than a wrong one
	}
	return Sum{Amount: sum}
}

func (s Sum) isZero() bool { return s.Amount.IsZero() }

// Balances has a row per account and commodity. It reads the log, so that it shows all postings of an entry or none. A
// topic delivers each account separately.
var Balances = projection.View[Place, Sum]{
	Name: "balances", Version: 1, Events: account.Events, FromLog: true,
	Folds: []projection.Fold[Place, Sum]{projection.By(placeKey, Sum.posted)},
	Gone:  Sum.isZero,
}

// Movements has a row per account, commodity and day. It reads the log for the same reason.
var Movements = projection.View[Day, Sum]{
	Name: "movements", Version: 1, Events: account.Events, FromLog: true,
	Folds: []projection.Fold[Day, Sum]{projection.By(dayKey, Sum.posted)},
	Gone:  Sum.isZero,
}

// Summary is the row of an entry in [Entries].
type Summary struct {
	Date        journal.Date `db:"date,text"`
	Description string
	Postings    int
	// Reverses and ReversedBy are keys of other entries, or empty.
	Reverses   string
	ReversedBy string
}

func (s Summary) recorded(e entry.Recorded) Summary {
	s.Date = e.Date
	s.Description = e.Description
	s.Postings = len(e.Postings)
	s.Reverses = e.Reverses
	return s
}

func (s Summary) reversed(e entry.Reversed) Summary {
	s.ReversedBy = e.By
	return s
}

// Entries has a row per entry, keyed by the entry key.
var Entries = projection.View[string, Summary]{
	Name: "entries", Version: 2, CompatibleWith: 1, Events: entry.Events,
	Folds: []projection.Fold[string, Summary]{
		projection.Of(Summary.recorded),
		projection.Of(Summary.reversed),
	},
	Search:  []string{"description"},
	Indexes: [][]string{{"date"}},
}

// All returns all views, for App.Project.
func All() []projection.Definition {
	return []projection.Definition{Balances, Movements, Entries, Postings}
}
