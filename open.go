package daybook

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/internal/ctxvalue/joined"
	"github.com/daybook-go/daybook/internal/evolution/shapecheck"
	"github.com/daybook-go/daybook/internal/pg/development"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/versions"
	"github.com/daybook-go/daybook/internal/worker/report"
	"github.com/daybook-go/daybook/internal/worker/service"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/outbox/deadletter"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/saga"
)

const (
	// idleConnTime is how long idle connections stay open after a burst. The store's periodic checks keep one in use.
	idleConnTime = 15 * time.Second
	// snapshotDrainTime limits the wait for pending snapshots at shutdown. Dropped ones are taken again later.
	snapshotDrainTime = time.Second
)

var errStopped = errors.New("daybook: the App has stopped: pass work that needs it to Run, or create a new App")

type runtime struct {
	workers
	store *postgres.Store
	keys  *privacy.Keys // nil without personal fields and a KMS
	// pool and letters are nil in a process without workers.
	pool    *service.Pool
	letters *deadletter.Letters
	// gauges is set in a process with telemetry and without workers.
	gauges *pgxpool.Pool
	// started is when Run started the workers. It is set before the phase becomes running.
	started time.Time
	status  statusCache
	// provisional is set if the App was opened without the start-up checks; see [App.allowHandlers].
	provisional bool
	// stopReplays is set on a development database; see [App.watchReplays].
	stopReplays func()
}

// Migrate checks the wiring, then creates or upgrades the store's schema and installs the registered projections, sagas,
// tags and unique keys. It is idempotent, and safe from several processes at once. The database role must be allowed to
// create tables. Migrate adds a new unique key to the stored events before it returns, and needs the privacy keys for
// events with personal fields.
//
// Traffic continues meanwhile. If another transaction holds a lock that Migrate needs, Migrate logs that transaction and
// waits until ctx ends. A migration of the schema waits for at most a minute if ctx has no deadline.
//
// It installs no projection or saga if the code would lose stored data; see [CheckShapes].
//
// On a development database, which only `daybook dev` can make, Migrate follows the edits of the program. It rebuilds the
// projections for each new build without a new version, enforces new unique keys, starts new sagas from now, and retires
// what the program no longer registers. If stored events or unfinished sagas no longer fit the code, it changes nothing,
// and its error matches [ErrIncompatibleChange]. It never deletes events.
func (a *App) Migrate(ctx context.Context) error { return explainDenied(a.migrate(ctx)) }

func (a *App) migrate(ctx context.Context) error {
	pool, _, err := a.connect(ctx)
	if err != nil {
		return err
	}
	defer pool.Close()
	if err := postgres.Migrate(ctx, pool, postgres.MigrateConfig{Schema: a.cfg.Schema, Logger: a.cfg.Logger}); err != nil {
		return err
	}
	stopWatch := pgsql.WatchDDL(ctx, pool, func(blocker string) {
		a.cfg.Logger.Warn("daybook: Migrate is waiting for a lock; traffic continues", "blocker", blocker)
	})
	err = a.install(ctx, pool)
	blocker := stopWatch()
	if err != nil && ctx.Err() != nil && blocker != "" {
		return fmt.Errorf("%w: %s: let that transaction finish, or end it, and migrate again", err, blocker)
	}
	return err
}

// install installs what the App has registered in a store that is up to date.
func (a *App) install(ctx context.Context, pool *pgxpool.Pool) error {
	inDevelopment, err := development.IsMarked(ctx, pool)
	if err != nil {
		return err
	}
	err = a.checkTenancy(ctx, pool, true)
	if _, misfit := errors.AsType[tenancyMisfit](err); misfit && inDevelopment {
		return a.offerReset(ctx, pool, err)
	} else if err != nil {
		return err
	}
	if keys, err := a.openExistingKeys(ctx, pool, inDevelopment); err != nil {
		return err
	} else if keys != nil {
		defer keys.Close()
	}
	if inDevelopment {
		if err := a.followEdits(ctx, pool); err != nil {
			return err
		}
	}
	// Check everything before installing anything: a new saga version stops the old one from taking events.
	recordShapes, refusals := a.checkInstall(ctx, pool)
	if err := listMistakes(refusals...); err != nil {
		return err
	}
	if err := a.checkFindings(ctx, pool); err != nil {
		return err
	}
	if err := listMistakes(a.tags(pool).Install(ctx)); err != nil {
		return err
	}
	if err := a.tags(pool).CatchUpKeys(ctx); err != nil {
		return fmt.Errorf("daybook: migrate: %w", err)
	}
	if err := projection.Install(versions.WithConfineReads(ctx, a.cfg.ConfineReads), pool, a.wiring.Projections()...); err != nil {
		return err
	}
	if err := a.installSagas(ctx, pool, false); err != nil {
		return err
	}
	if err := listMistakes(recordShapes()); err != nil {
		return err
	}
	return pgsql.AwaitStandbys(ctx, pool)
}

// checkInstall returns the reasons not to install the App. It works on read-only connections. If there are none, the
// returned function records the App's names and shapes.
func (a *App) checkInstall(ctx context.Context, pool *pgxpool.Pool) (record func() error, refusals []error) {
	record, shapesErr := a.checkStored(ctx, pool, shapeCheck{})
	refusals = []error{shapesErr, a.installSagas(ctx, pool, true)}
	for _, p := range a.wiring.Projections() {
		if errors.Is(shapesErr, ErrIncompatibleChange) {
			break // until an event's rename is declared, its projections would wrongly seem to need a new version
		}
		if changed := projection.Check(ctx, pool, p); errors.As(changed, new(*projection.ShapeError)) {
			refusals = append(refusals, changed)
		}
	}
	return record, slices.DeleteFunc(refusals, func(err error) bool { return err == nil })
}

func (a *App) installSagas(ctx context.Context, pool *pgxpool.Pool, dryRun bool) error {
	cfg := saga.InstallConfig{RequireStart: true, RefuseRename: true, DryRun: dryRun}
	return saga.Schema(a.cfg.Schema).InstallWith(ctx, pool, cfg, a.wiring.Sagas...)
}

// connect checks the wiring and returns a temporary pool whose settings suit the App's connections.
func (a *App) connect(ctx context.Context) (pool *pgxpool.Pool, pooler bool, err error) {
	if err := a.checkWiring(); err != nil {
		return nil, false, err
	}
	cfg := a.pool.Config()
	pgsql.CloseIdle(cfg, idleConnTime)
	a.latency.Watch(cfg)
	a.watchdog.Limit(a.cfg.Lease)
	a.watchdog.Watch(cfg)
	if pooler = a.cfg.Store.TransactionPooler; !pooler && !a.cfg.Store.SessionPooler {
		if pooler, err = postgres.AdaptToPooler(ctx, cfg); err != nil {
			return nil, false, err
		}
	}
	pool, err = pgxpool.NewWithConfig(ctx, cfg)
	return pool, pooler, err
}

// Open connects the App if necessary and returns its PostgreSQL store, which the App runs and closes. [App.Run] and the
// first command call it, so it is needed only for methods such as HeadToken and Status.
func (a *App) Open(ctx context.Context) (*postgres.Store, error) {
	r, err := a.open(ctx)
	if err != nil {
		return nil, err
	}
	return r.store, nil
}

func (a *App) open(ctx context.Context) (*runtime, error) {
	if r := a.opened.Load(); r != nil {
		return r, nil
	}
	select {
	case a.opening <- struct{}{}:
		defer func() { <-a.opening }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	if r := a.opened.Load(); r != nil {
		return r, nil
	}
	if a.currentPhase() == stopped {
		return nil, errStopped
	}
	r := new(runtime)
	if err := a.assemble(joined.With(ctx, nil), r); err != nil {
		r.close()
		return nil, explainDenied(err)
	}
	a.identity.Register()
	a.opened.Store(r)
	return r, nil
}

// assemble connects, runs the start-up checks and creates the components in r. The caller closes r after an error.
func (a *App) assemble(ctx context.Context, r *runtime) error {
	pool, pooler, err := a.connect(ctx)
	if err != nil {
		return err
	}
	defer pool.Close()
	cfg := a.cfg.Store
	cfg.TransactionPooler, cfg.Routes = pooler, a.wiring.Routes
	if len(a.wiring.Inline) > 0 {
		cfg.Hooks = append(slices.Clip(cfg.Hooks), projection.Inline(a.wiring.Inline...))
	}
	if r.store, err = postgres.New(report.WithTally(ctx, &a.tally), pool, cfg); err != nil {
		if old, ok := errors.AsType[*postgres.SchemaError](err); ok && old.Have < old.Want {
			return fmt.Errorf("daybook: call App.Migrate first: %w", err)
		}
		return err
	}
	if err := a.checkTenancy(ctx, pool, false); err != nil {
		return err
	}
	if r.keys, err = a.openKeys(ctx, pool); err != nil {
		return err
	}
	r.provisional = a.replaying.Load()
	if !r.provisional {
		if err := a.checkStart(ctx, pool, r.store); err != nil {
			return err
		}
		a.watchReplays(ctx, pool, r)
	}
	if r.gauges, err = a.openGaugePool(pool.Config()); err != nil {
		return err
	}
	r.workers, err = a.newWorkers(sources{
		log:    func() projection.Source { return r.store.Log() },
		outbox: func() outbox.Rows { return r.store.Outbox() },
	})
	if err != nil || !a.cfg.hasWorkers() {
		return err
	}
	if r.pool, err = service.Open(a.pool, pool.Config(), int(a.cfg.workerConns())); err != nil {
		return err
	}
	r.pool.Hooks, r.pool.Roles = a.hooks, a.roleNames()
	r.pool.Watchdog = &a.watchdog
	r.letters, err = deadletter.New(r.pool.Background, a.cfg.DeadLetters)
	return err
}

// checkStart checks that the store has what the App needs, and records the App's names and shapes.
func (a *App) checkStart(ctx context.Context, pool *pgxpool.Pool, store *postgres.Store) error {
	if err := a.checkInstalled(ctx, pool, store); err != nil {
		return err
	}
	recordShapes, err := a.checkStored(ctx, pool, shapeCheck{budget: shapecheck.StartBudget()})
	if err != nil {
		return listMistakes(err)
	}
	if err := a.checkFindings(ctx, pool); err != nil {
		return err
	}
	return listMistakes(recordShapes())
}

func (r *runtime) close() {
	if r.stopReplays != nil {
		r.stopReplays()
	}
	if r.gauges != nil {
		r.gauges.Close()
	}
	if r.pool != nil {
		r.pool.Close()
	}
	if r.store != nil {
		r.store.Close()
	}
	if r.keys != nil {
		r.keys.Close()
	}
}

// Close releases the connections of an App that was used without [App.Run]. If Run is active, Close stops it and waits,
// so do not call it from a task or a handler. Calling it again does nothing.
func (a *App) Close() {
	a.stopRun()
	a.release()
}

// release stores pending snapshots and disconnects.
func (a *App) release() {
	a.opening <- struct{}{}
	a.setPhase(stopped)
	a.identity.Unregister()
	<-a.opening
	opened := a.opened.Load()
	if opened == nil {
		return
	}
	opened.store.CallerTx().Close() // queues the snapshots of the transactions that have just committed
	ctx, cancel := a.latency.WithTimeout(context.Background(), snapshotDrainTime)
	defer cancel()
	for _, r := range a.wiring.Aggregates {
		_ = r.Snapshots.Drain(ctx) // snapshots are only a cache
	}
	if r := a.opened.Swap(nil); r != nil {
		r.close()
	}
}
