package reports

import (
	"time"

	"github.com/govalues/decimal"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/examples/ledger/account"
	"github.com/daybook-go/daybook/examples/ledger/journal"
	"github.com/daybook-go/daybook/projection"
)

// PostingKey is the key of [Postings]: an event in the stream of an account.
type PostingKey struct {
	Account string
	Version eventstore.Version
}

// region postings

// Posting is a row of [Postings]. It never changes.
type Posting struct {
	Date        journal.Date `db:"date,text"` // when the money moved
	RecordedAt  time.Time    // when the ledger learned of it
	Entry       string
	Description string
	Amount      decimal.Decimal
	Commodity   string
}

func postingKey(e projection.Event[account.Posted]) PostingKey {
	return PostingKey{Account: e.Stream.ID, Version: e.Version}
}

func (Posting) posted(e projection.Event[account.Posted]) Posting {
	p := e.Payload
	return Posting{
		Date: p.Date, RecordedAt: e.RecordedAt,
		Entry: p.Entry, Description: p.Description, Amount: p.Amount, Commodity: p.Commodity,
	}
}

// Postings has a row per posting. It stores no balance, so a back-dated posting changes no other row.
var Postings = projection.View[PostingKey, Posting]{
	Name: "postings", Version: 1, Events: account.Events,
	Folds:   []projection.Fold[PostingKey, Posting]{projection.On(postingKey, Posting.posted)},
	Indexes: [][]string{{"account", "commodity", "date"}},
}

// endregion
