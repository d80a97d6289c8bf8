package commands

import (
	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/examples/ledger/account"
	"github.com/daybook-go/daybook/examples/ledger/book"
	"github.com/daybook-go/daybook/examples/ledger/entry"
)

// Aggregates adds the ledger's aggregates to app, and returns their Book.
func Aggregates(app *daybook.App) *book.Book {
	return book.Of(app.Store(),
		daybook.Aggregate(app, account.Type, app.Snapshots(book.SnapshotPolicy())),
		daybook.Aggregate(app, entry.Type),
		daybook.Aggregate(app, book.Type))
}
