// Package attach holds what an App and package telemetry exchange when the App is created.
package attach

import (
	"context"
	"log/slog"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/instrument"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
)

// App describes the App to instrument.
type App struct {
	Schema string
	Logger *slog.Logger
	// Latency extends the timeout of reading the gauges. It may be nil.
	Latency *pgsql.Latency
	// Commands and Projections return the registered names. Call them only after registration.
	Commands, Projections func() []string
}

// Parts are added to the App. Every field may be zero.
type Parts struct {
	instrument.Hooks
	// Middleware precedes the application's own.
	Middleware []bus.Middleware
	// Run is called by App.Run in every role, and must block until ctx ends.
	Run func(ctx context.Context, db *pgxpool.Pool) error
}
