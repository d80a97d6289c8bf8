package daybook

import (
	"context"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/app/preflight"
	"github.com/daybook-go/daybook/internal/app/wiring"
	"github.com/daybook-go/daybook/internal/projection/viewcheck"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/worker/service"
)

// Migrate, the start and the first audit run much the same statements. A new session must first load the catalog entries
// that they use, and prepare them. That is a large part of a short test, so daybooktest lets all three use one session.

// growthPatience covers the statements that workers send at the same time when they start.
const growthPatience = 200 * time.Millisecond

// startConns are the connections with which an App starts.
type startConns struct {
	temporary *pgxpool.Pool // see [App.connect]
	pooler    bool
	workers   *service.Pool // set only by [App.prepare]
	// check runs the start-up checks.
	check func(context.Context, *pgxpool.Pool, *pgstore.Store) error
}

// forChecks returns the pool for the start-up checks.
func (c *startConns) forChecks() *pgxpool.Pool {
	if c.workers != nil {
		return c.workers.Background
	}
	return c.temporary
}

func (c *startConns) close() {
	c.temporary.Close()
	if c.workers != nil {
		c.workers.Close()
	}
}

// connectForStart takes the connections that [App.prepare] has left, or opens new ones.
func (a *App) connectForStart(ctx context.Context) (*startConns, error) {
	if conns := a.prepared.Swap(nil); conns != nil {
		return conns, nil
	}
	pool, pooler, err := a.connect(ctx)
	if err != nil {
		return nil, err
	}
	return &startConns{temporary: pool, pooler: pooler, check: a.checks.Start}, nil
}

func (a *App) openWorkerPool(cfg *pgxpool.Config, pooler bool) (*service.Pool, error) {
	if pooler || a.cfg.Store.SessionPooler { // a pooler's sessions outlast its clients
		return service.Open(a.pool, cfg, int(a.cfg.workerConns()))
	}
	return service.OpenDirect(a.pool, cfg, int(a.cfg.workerConns()))
}

// prepare implements Prepare of [App.Describe].
func (a *App) prepare(ctx context.Context) (err error) {
	if err := a.checkWiring(); err != nil {
		return err
	}
	cfg := a.pool.Config()
	pgsql.DeferGrowth(cfg, growthPatience)
	conns := &startConns{check: a.checks.Start}
	conns.temporary, conns.pooler, err = a.connectWith(ctx, cfg, pgsql.IsDirect(ctx, a.pool))
	if err != nil {
		return preflight.ExplainDenied(err)
	}
	defer a.prepared.Store(conns) // not sooner, because a projection's Setup may open the App
	if a.cfg.hasWorkers() {
		if conns.workers, err = a.openWorkerPool(conns.temporary.Config(), conns.pooler); err != nil {
			return err
		}
	}
	if a.cfg.Schema == pgsql.DefaultSchema && !a.hasHandlers() {
		conns.check = a.checks.StartAfterMigrate
		return preflight.ExplainDenied(a.install(ctx, conns.forChecks()))
	}
	defer conns.temporary.Reset() // a Setup may have changed the settings of its session
	if a.cfg.Schema == pgsql.DefaultSchema {
		return preflight.ExplainDenied(a.install(ctx, conns.temporary))
	}
	return preflight.ExplainDenied(a.migrate(ctx, conns.temporary))
}

// hasHandlers reports whether any projection is not a view. The wiring must be valid.
func (a *App) hasHandlers() bool {
	subjects, _ := wiring.InspectAll(a.wiring.Projections())
	return slices.ContainsFunc(subjects, func(s viewcheck.Subject) bool { return s.Table == "" })
}
