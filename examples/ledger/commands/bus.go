package commands

import (
	"log/slog"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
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

// Config configures [NewBus]. The zero value is valid.
type Config struct {
	// Logger receives one line per command, without its payload. The default is no logging.
	Logger *slog.Logger
	// TellIfRunning makes a command fail with eventstore.ErrInProgress, instead of waiting, while another command with
	// the same idempotency key is running.
	TellIfRunning bool
}

// NewBus returns a bus for the ledger's commands, for use without an App. It executes each command once per scope and
// idempotency key. store must be the ledger's store.
//
// The bus does no authorization and no admission control. For the latter, see package admission.
func NewBus(store eventstore.OnceAppender, ledger *book.Book, cfg Config) *bus.Bus {
	log := cfg.Logger
	var middleware []bus.Middleware
	if log == nil {
		log = slog.New(slog.DiscardHandler) // also discards the stack traces of panics
	} else {
		middleware = append(middleware, bus.Log(log))
	}
	var once []bus.IdempotentOption
	if cfg.TellIfRunning {
		once = append(once, bus.TellIfRunning())
	}
	b := bus.New(bus.Config{Logger: log}, append(middleware,
		bus.Validate(), bus.Retry(aggregate.Retry{}), bus.Idempotent(store, once...))...)
	h := handlers{ledger}
	bus.HandleTransaction(b, PostEntryType, ledger.Store(), h.post, book.Refusals()...)
	bus.HandleTransaction(b, ReverseEntryType, ledger.Store(), h.reverse, book.Refusals()...)
	bus.Handle(b, OpenAccountType, h.open)
	bus.Handle(b, ChangeTermsType, h.changeTerms)
	return b
}
