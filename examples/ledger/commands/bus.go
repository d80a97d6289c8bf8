package commands

import (
	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/examples/ledger/book"
)

// Register adds the ledger's commands to app. The ledger must use app's store.
func Register(app *daybook.App, ledger *book.Book) {
	h := handlers{ledger}
	daybook.TransactionWith(app, PostEntryType.Name(), h.post, bus.EncodedAs(eventstore.JSON), book.Refusals()...)
	daybook.TransactionWith(app, ReverseEntryType.Name(), h.reverse, bus.EncodedAs(eventstore.JSON), book.Refusals()...)
	bus.Handle(app.Bus(), OpenAccountType, h.open)
	bus.Handle(app.Bus(), ChangeTermsType, h.changeTerms)
}
