package api

import (
	"context"
	_ "embed"
	"log/slog"
	"net/http"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/aggregate/admission"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/aggregate/commandhttp"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/examples/ledger/book"
	"github.com/daybook-go/daybook/projection"
)

const (
	// TokenHeader carries the consistency token of a write. A read that sends it waits for that write.
	TokenHeader = commandhttp.TokenHeader
	// LagHeader gives the maximum number of events that a stale response is missing.
	LagHeader = commandhttp.LagHeader
	// KeyHeader carries a command's idempotency key.
	KeyHeader = commandhttp.KeyHeader
	// ReplayedHeader marks the stored response of a command that was executed earlier.
	ReplayedHeader = commandhttp.ReplayedHeader

	// cancelGrace is how long a request may continue after the client disconnects or shutdown begins.
	cancelGrace = 700 * time.Millisecond
	// unavailableRetryAfter is the Retry-After value while the database is unavailable.
	unavailableRetryAfter = 2 * time.Second
)

// Description is the API's OpenAPI document, which is served at /openapi.yaml.
//
//go:embed openapi.yaml
var Description []byte

// Store is the part of the event store that the API uses directly. *postgres.Store implements it.
type Store interface {
	// Epoch and Partitions are used to reject tokens from another store.
	Epoch() uuid.UUID
	Partitions() int
	// Health reports whether the store can append and read.
	Health(ctx context.Context) eventstore.Health
}

// Config configures an [API]. Bus, Book, Store and DB are required.
type Config struct {
	// Bus executes the commands that package commands registers. Book is the ledger that those commands change.
	Bus   *bus.Bus
	Book  *book.Book
	Store Store
	// DB queries the read models.
	DB projection.Querier
	// Gate limits concurrent requests. The default is no limit.
	Gate *admission.Gate
	// Operations queues queued commands. If it is nil, all commands are synchronous.
	Operations bus.Operations
	// Logger receives internal errors, and changes of readiness that /readyz detects. It never receives request bodies.
	// The default is no logging.
	Logger *slog.Logger
}

// API is the ledger's HTTP handler. It is safe for concurrent use.
type API struct {
	*commandhttp.API
	book   *book.Book
	store  Store
	db     projection.Querier
	waiter *projection.Waiter
	log    *slog.Logger
	ready  readinessCache
}

// New returns the HTTP handler. Call its Close method at shutdown to end event streams and reads that are waiting for a
// read model. Database work in progress gets a short grace period.
func New(cfg Config) (*API, error) {
	a := &API{book: cfg.Book, store: cfg.Store, db: cfg.DB, waiter: projection.NewWaiter(cfg.DB, projection.WaiterConfig{}), log: cfg.Logger}
	if a.log == nil {
		a.log = slog.New(slog.DiscardHandler)
	}
	var err error
	a.API, err = commandhttp.New(commandhttp.Config{
		Bus: cfg.Bus, Gate: cfg.Gate, Caller: callerOf, Operations: cfg.Operations,
		Problems: problems, ExplainRefusal: refusalProblem, Explain: unavailableProblem,
		Tokens:        commandhttp.Tokens{Epoch: cfg.Store.Epoch(), Partitions: cfg.Store.Partitions()},
		WaitParameter: waitParameter, Grace: cancelGrace, Logger: a.log,
	})
	if err != nil {
		return nil, err
	}
	a.registerCommands()
	a.registerQueries()
	for pattern, serve := range map[string]func(http.ResponseWriter, *http.Request) error{
		"GET /healthz": a.serveLiveness, "GET /readyz": a.serveReadiness, "GET /openapi.yaml": serveDescription,
	} {
		// The operator class is never rejected, because these endpoints matter most during an overload.
		commandhttp.Handle(a.API, pattern, commandhttp.Plain{Class: admission.Operator, Public: true, Serve: serve})
	}
	return a, nil
}

func serveDescription(w http.ResponseWriter, _ *http.Request) error {
	w.Header().Set("Content-Type", "application/yaml")
	_, _ = w.Write(Description) // an error means that the client disconnected
	return nil
}
