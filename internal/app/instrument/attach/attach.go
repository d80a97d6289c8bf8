// Package attach defines the values that an App and package telemetry exchange. They appear in the signature of
// daybook.Telemetry, so their names must not change.
package attach

import (
	"context"
	"log/slog"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/app/instrument"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// App describes the App to instrument.
type App struct {
	Schema string
	Shard  string // empty unless the App is one of daybook.Shards
	Logger *slog.Logger
	// Latency is the round-trip time measured on the App's connections. It extends timeouts, and may be nil.
	Latency *pgsql.Latency
	// Commands and Projections return the registered names. Call them only after registration.
	Commands, Projections func() []string
}

// Parts are added to the App. Every field may be zero.
type Parts struct {
	instrument.Hooks
	// Middleware runs before the application's own middleware.
	Middleware []bus.Middleware
	// Run is called by App.Run in every role, and must block until ctx ends.
	Run func(ctx context.Context, db *pgxpool.Pool) error
}
