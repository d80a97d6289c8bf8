package main

import (
	"context"
	"encoding/json"
	"log/slog"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/examples/ledger/account"
	"github.com/daybook-go/daybook/examples/ledger/book"
	"github.com/daybook-go/daybook/examples/ledger/journal"
)

// ledger is the publishing service. It uses the domain of the ledger example.
type ledger struct {
	app  *daybook.App
	book *book.Book
}

// Posting is the message that the ledger publishes. It is a public contract, and stays the same when the ledger's own
// events change.
type Posting struct {
	Entry   string `json:"entry"`
	Account string `json:"account"`
	Amount  string `json:"amount"`
	What    string `json:"what"`
}

func openLedger(ctx context.Context, pool *pgxpool.Pool, publisher message.Publisher) (*ledger, error) {
	app := daybook.New(pool, daybook.Config{})
	app.PublishRoute(eventstore.Route{Topic: topic, Categories: []string{"account"}, Types: []string{"account.posted"}, Map: toPublicPosting}, publisher)
	return &ledger{app: app, book: book.New(app.Store(), app.Store(), slog.New(slog.DiscardHandler))}, app.Migrate(ctx)
}

// toPublicPosting converts an event to the message that is published. It runs in the transaction of the append.
func toPublicPosting(stream eventstore.StreamID, e eventstore.EventData) (eventstore.EventData, error) {
	event, err := account.Events.Decode(eventstore.RecordedEvent{EventData: e, Stream: stream})
	if err != nil {
		return eventstore.EventData{}, err
	}
	p := event.(account.Posted)
	data, err := json.Marshal(Posting{Entry: p.Entry, Account: stream.ID, Amount: p.Amount.String(), What: p.Description})
	return eventstore.EventData{Type: "ledger.posting", ContentType: "application/json", Data: data}, err
}

func (l *ledger) post(ctx context.Context, key string, m transfer) error {
	amount, err := journal.ParseAmount(m.amount)
	if err != nil {
		return err
	}
	_, err = l.book.Post(ctx, key, journal.Entry{Date: entryDate, Description: m.description, Postings: []journal.Posting{
		{Account: m.from, Amount: amount.Neg(), Commodity: "EUR"},
		{Account: m.to, Amount: amount, Commodity: "EUR"},
	}}, book.OpeningAccounts())
	return err
}
