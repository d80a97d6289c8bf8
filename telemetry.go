package daybook

import (
	"context"
	"fmt"
	"slices"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/app/instrument"
	"github.com/daybook-go/daybook/internal/app/instrument/attach"
	"github.com/daybook-go/daybook/internal/app/wiring"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/service"
)

// Telemetry turns on OpenTelemetry traces and metrics. Create it with telemetry.New.
type Telemetry func(attach.App) (attach.Parts, error)

func (a *App) attachTelemetry(*wiring.Program) error {
	c := &a.cfg
	if c.Telemetry == nil {
		return nil
	}
	parts, err := c.Telemetry(attach.App{
		Schema: c.Schema, Shard: c.shard, Logger: c.Logger, Latency: &a.latency,
		Commands: func() []string { return a.bus.Types() }, Projections: a.wiring.ProjectionNames,
	})
	if err != nil {
		return fmt.Errorf("Config.Telemetry: %w", err)
	}
	parts.Clock = c.Store.Clock
	a.hooks, a.collect = &parts.Hooks, parts.Run
	c.Middleware = slices.Concat(parts.Middleware, c.Middleware)
	for _, observer := range c.observers() {
		*observer = a.hooks.Beside(*observer)
	}
	return nil
}

// identifyTelemetry registers the App's telemetry for code that has no reference to the App, such as token waits and
// admission gates. An App with telemetry is registered at once. An App without it is registered when it opens, so that
// its calls are not attributed to another App.
func (a *App) identifyTelemetry() {
	a.identity = instrument.App{
		Hooks: a.hooks, Bus: a.bus, Pool: a.pool, Schema: a.cfg.Schema, Tally: &a.tally,
		Epoch: a.epoch, Logger: a.cfg.Logger, Accept: a.cfg.Accept,
		Partitions: a.store.Partitions, HeadToken: a.store.headToken,
	}
	if a.pool == nil { // Migrate and Run report the nil pool
		return
	}
	a.identity.Store = service.LocateStore(a.pool, a.cfg.Schema)
	if a.hooks != nil {
		a.identity.Register()
	}
}

func (a *App) epoch() uuid.UUID {
	if r := a.opened.Load(); r != nil {
		return r.store.Epoch()
	}
	return uuid.Nil
}

func (c *Config) observers() []*eventstore.Observer {
	return []*eventstore.Observer{&c.Store.Observer, &c.Projections.Observer, &c.Sagas.Observer, &c.Commands.Observer, &c.Relay.Observer}
}

// openGaugePool opens a separate pool for gauges, so that they stay readable while the application's pool is exhausted.
// It returns nil if none is needed.
func (a *App) openGaugePool(cfg *pgxpool.Config) (*pgxpool.Pool, error) {
	if cfg.MaxConns = a.cfg.gaugeConns(); cfg.MaxConns == 0 {
		return nil, nil
	}
	return pgsql.NewPool(context.Background(), cfg)
}

func (a *App) startTelemetry(ctx context.Context, s *supervisor, r *runtime) {
	if a.collect == nil {
		return
	}
	db := r.gauges
	if r.pool != nil {
		db = r.pool.Background
	}
	s.start(ctx, func(ctx context.Context) error { return a.collect(ctx, db) })
}
