// Package appview describes a daybook.App to packages console and daybooktest.
package appview

import (
	"context"
	"log/slog"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/inner"
	"github.com/daybook-go/daybook/internal/command/replaycheck"
	"github.com/daybook-go/daybook/internal/evolution/shape"
	"github.com/daybook-go/daybook/internal/store/pgsql"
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
	// Aggregate returns the aggregate type of a category, if one is registered.
	Aggregate func(category string) (Aggregate, bool)
	// Shapes returns the stored types that the App registers, and any registration mistakes. It does not connect.
	Shapes func() ([]shape.Scope, error)
	// Prepare is App.Migrate for a database that nobody else uses, and whose default schema is up to date. It leaves its
	// connection open for the start, so the App must be run or closed. Call it once.
	Prepare func(context.Context) error
	// Settle waits until all work that is due by the App's stopped clock is done, and returns the work that is due next.
	Settle func(context.Context) (Due, error)
	// CheckReplays makes the App report its decisions to a checker. The returned function replays the latest events
	// for that checker, and works after the App has stopped.
	CheckReplays func(*replaycheck.Checker) (replay func(context.Context) error)
}

// Of returns the description of a daybook.App.
func Of(app inner.Owner[func() App]) App { return (*inner.Of(app))() }

// Due is work that waits for the clock. The zero value means that there is none.
type Due struct {
	At   time.Time
	What string // for people
}

// Aggregate is an aggregate type without its type parameters.
type Aggregate struct {
	Events *eventstore.Catalog
	// NewState returns a pointer to a zero state, and a function that folds a decoded event into it.
	NewState func() (state any, apply func(event any))
}
