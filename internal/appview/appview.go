// Package appview gives the console access to an App without adding to the App's exported API.
package appview

import (
	"log/slog"

	"github.com/jackc/pgx/v5/pgxpool"
)

// App describes a daybook.App as it is registered so far.
type App struct {
	// Pool is the application's pool. Use its settings, not its connections.
	Pool   *pgxpool.Pool
	Schema string
	// Pooler is set if the configuration declares a transaction pooler, and SessionPooler for one in session mode.
	Pooler, SessionPooler bool
	Logger                *slog.Logger
	// Aggregates are keyed by category.
	Aggregates map[string]Aggregate
}

// Source is implemented by the result of App.Store.
type Source interface {
	// AppView neither connects nor ends registration.
	AppView() App
}
