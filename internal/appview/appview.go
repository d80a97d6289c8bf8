// Package appview describes a daybook.App to packages console and telemetry.
package appview

import (
	"context"
	"log/slog"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/instrument"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
)

// App describes a daybook.App.
type App struct {
	// Pool is the application's pool. Use its settings, not its connections.
	Pool   *pgxpool.Pool
	Schema string
	// Pooler is set if the configuration declares a transaction pooler, and SessionPooler for one in session mode.
	Pooler, SessionPooler bool
	Logger                *slog.Logger
	// Latency is the round-trip time measured on the App's connections. It extends timeouts, and may be nil.
	Latency *pgsql.Latency
	// Commands and Projections return the registered names. Call them only after registration.
	Commands, Projections func() []string
	// Aggregate returns the aggregate type of a category, if one is registered.
	Aggregate func(category string) (Aggregate, bool)
}

// Aggregate is an aggregate type without its type parameters.
type Aggregate struct {
	Events *eventstore.Catalog
	// NewState returns a pointer to a zero state, and a function that folds a decoded event into it.
	NewState func() (state any, apply func(event any))
}

// Telemetry holds the parts that package telemetry adds to an App. Every field may be zero.
type Telemetry struct {
	instrument.Hooks
	// Middleware runs before the application's own middleware.
	Middleware []bus.Middleware
	// Run is called by App.Run in every role, and must block until ctx ends.
	Run func(ctx context.Context, db *pgxpool.Pool) error
}
