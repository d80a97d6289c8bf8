package daybook

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/privacy/erasure"
	"github.com/daybook-go/daybook/internal/app/carrier"
	"github.com/daybook-go/daybook/internal/app/inboxguard"
	"github.com/daybook-go/daybook/internal/app/preflight"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/joined"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/base/finding"
	"github.com/daybook-go/daybook/internal/base/inner"
	"github.com/daybook-go/daybook/internal/command/dispatch/limits"
	"github.com/daybook-go/daybook/internal/ops/history"
	"github.com/daybook-go/daybook/internal/ops/mover"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/placement"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
)

// lookupConns is the number of connections to each shard for finding tenants.
const lookupConns = 2

// Shards spreads tenants over several PostgreSQL databases. Each shard is an [App] with [Config.Tenants], and holds all
// data of its tenants. A shard that is down affects only its tenants. Nothing is atomic or ordered across shards.
//
// Shards is safe for concurrent use.
type Shards struct {
	cfg     Config
	apps    map[string]*App
	cluster *placement.Cluster // has its own pools, so that the application's queries cannot starve routing
	mistake error

	lifecycle
	notStarted sync.Map    // the latest error of each shard that Run has not started
	wasReady   atomic.Bool // see Shards.Readiness

	mu     sync.RWMutex
	routes map[string]string // the last known shard of each tenant
}

// NewShards returns an App for each pool, and calls register with each. It does not connect. The keys of pools are the
// names of the shards, which are stored and cannot change. The caller closes the pools after the Shards.
//
// cfg applies to each shard, and Tenants is implied. Finding tenants takes up to two connections to each shard, in
// addition to MaxConns.
//
// A bus.Limit holds for all shards together, even if register creates one for each.
//
// Two shards cannot share a topic, an inbox or a job without tenants, so register tells them apart with [App.Shard].
// In cfg.Relay.HeadTopics, "{shard}" is replaced with the shard's name.
func NewShards(pools map[string]*pgxpool.Pool, cfg Config, register func(*App)) *Shards {
	cfg.Tenants, cfg.Logger = true, cmp.Or(cfg.Logger, slog.Default())
	s := &Shards{cfg: cfg, apps: map[string]*App{}, routes: map[string]string{}}
	s.cfg.setDefaults()
	s.cluster = &placement.Cluster{Pools: maps.Clone(pools), Schema: s.cfg.Schema}
	cfg.limits = &limits.Group{Shards: map[string]limits.Routes{}, Directory: s.cluster.Directory}
	if len(pools) == 0 || register == nil {
		s.mistake = errors.New("daybook: NewShards: pools is empty or register is nil: pass both")
	}
	for _, name := range s.cluster.Names() {
		if s.mistake = cmp.Or(s.mistake, s.addApp(name, pools[name], cfg)); s.mistake == nil {
			register(s.apps[name])
		}
	}
	return s
}

func (s *Shards) addApp(name string, pool *pgxpool.Pool, cfg Config) (err error) {
	delete(s.cluster.Pools, name)
	if tenancy.CheckName(name) != nil || pool == nil {
		return fmt.Errorf(`daybook: NewShards: shard %q needs a pool, and a name of up to 64 ASCII letters, digits, "-", "_" and "."`, name)
	}
	lookups := pool.Config()
	lookups.MaxConns = lookupConns
	lookups.ConnConfig.ConnectTimeout = cmp.Or(lookups.ConnConfig.ConnectTimeout, placement.Timeout)
	pgsql.CloseIdle(lookups, idleConnTime)
	own, err := pgsql.NewPool(context.Background(), lookups)
	if err != nil {
		return err
	}
	for _, logger := range []**slog.Logger{&cfg.Logger, &cfg.Store.Logger, &cfg.Projections.Logger, &cfg.Sagas.Logger,
		&cfg.Commands.Logger, &cfg.Schedules.Logger, &cfg.Relay.Logger, &cfg.DeadLetters.Logger} {
		if *logger != nil {
			*logger = (*logger).With("shard", name)
		}
	}
	cfg.shard, cfg.cluster, cfg.Relay.HeadTopics = name, s.cluster, slices.Clone(cfg.Relay.HeadTopics)
	for i, topic := range cfg.Relay.HeadTopics {
		cfg.Relay.HeadTopics[i] = strings.ReplaceAll(topic, "{shard}", name)
	}
	app := New(pool, cfg)
	app.inboxGuard = &inboxguard.Guard{Cluster: s.cluster, Shard: name, Pool: pool, Logger: cfg.Logger, Serves: app.serves}
	s.cluster.Pools[name] = own
	s.apps[name] = app
	cfg.limits.Shards[name] = inner.Of(app.bus)
	return nil
}

// Shard returns the name of the App's shard, or "" unless [NewShards] created the App.
func (a *App) Shard() string { return a.cfg.shard }

// Apps returns the App of each shard by name.
func (s *Shards) Apps() map[string]*App { return maps.Clone(s.apps) }

// checkWiring returns the mistakes of the first shard that has any, because the others usually have the same.
func (s *Shards) checkWiring() error {
	if s.mistake != nil {
		return s.mistake
	}
	var errs []error
	owners := map[string]string{}
	for _, name := range s.cluster.Names() {
		app := s.apps[name]
		if err := app.checkWiring(); err != nil {
			return placement.Blame(name, err)
		}
		for thing, remedy := range app.wiring.Exclusive(app.cfg.Relay.HeadTopics) {
			if first := cmp.Or(owners[thing], name); first != name {
				errs = append(errs, fmt.Errorf("shards %q and %q both have %s: %s", first, name, thing, remedy))
			} else {
				owners[thing] = name
			}
		}
	}
	return preflight.ListMistakes(errs...)
}

// Migrate calls [App.Migrate] on all shards at once, and records each new shard in the directory. If a shard fails, the
// others are still migrated, and the error names it. The first call needs all shards, and a new shard needs the directory.
//
// A store that already has tenants can be a shard in the first call. Shards that are added later must be empty.
func (s *Shards) Migrate(ctx context.Context) error {
	if err := s.checkWiring(); err != nil {
		return err
	}
	return s.cluster.Join(ctx, func(shard string) error { return s.apps[shard].Migrate(ctx) })
}

// Add adds a tenant to a shard; see [Tenants.Add]. It fails if the tenant is on another shard, or if it has moved and
// a restore has lost it. After any other error, call it again with the same arguments.
func (s *Shards) Add(ctx context.Context, tenant, shard string) error {
	if s.mistake != nil {
		return s.mistake
	} else if err := s.cluster.Add(ctx, tenant, shard); err != nil {
		return fmt.Errorf("daybook: add tenant: %w", err)
	}
	return nil
}

// Move moves a tenant to a shard, and removes its data from the one that it leaves. It carries the move out in this
// process, and returns when the move has ended. The workers of both shards must run, in any process.
//
// The tenant is served while its events are copied. During the final pause, which [Config.MaxMovePause] limits, its
// commands, loads and reads fail with [eventstore.ErrTenantMoved], which is retryable. Read models are complete before
// the target serves the tenant, and no effect is repeated.
//
// The move is stored, so `daybook tenant move` shows and cancels it, and it always ends without another call:
//
//   - If Move fails or ctx ends, the move is cancelled, and the tenant stays in service on its source.
//   - If the tenant has already left the source by then, the workers of [Shards.Run] finish the move. The error says so.
//   - If the process is killed, those workers resume the move after [Config.Lease].
//
// Calling Move with the source shard cancels an unfinished move. Of two concurrent calls for a tenant, the later one takes
// over, and the earlier one waits for the result. Do not call Move from a handler.
//
// Moving a tenant to the shard that it is on removes an older copy that the restore of another shard has brought back.
func (s *Shards) Move(ctx context.Context, tenant, shard string) error {
	err := cmp.Or(s.checkWiring(), checkMove(ctx, tenant))
	if err == nil {
		err = s.evictOutdated(WithTenant(ctx, ""), tenant)
	}
	for home := ""; err == nil && (home != shard || home == ""); { // twice if it is too late to cancel
		home, err = s.moves().Move(WithTenant(ctx, ""), tenant, shard)
	}
	if err != nil {
		return fmt.Errorf("daybook: move tenant %q to shard %q: %w", tenant, shard, preflight.ExplainDenied(err))
	}
	return nil
}

func checkMove(ctx context.Context, tenant string) error {
	if joined.Active(ctx) {
		return errors.New("the call cannot join a transaction: make it after the commit")
	}
	return tenancy.CheckName(tenant)
}

func (s *Shards) moves() *carrier.Moves {
	return &carrier.Moves{
		Cluster: s.cluster, Lease: s.cfg.Lease, MaxPause: s.cfg.MaxMovePause, Logger: s.cfg.Logger,
		Take: func(ctx context.Context, shard, tenant string, number int64, source bool) (*mover.Side, error) {
			return s.apps[shard].takeSide(ctx, tenant, number, source)
		},
	}
}

// evictOutdated removes the older copies of a tenant that restores have brought back.
func (s *Shards) evictOutdated(ctx context.Context, tenant string) error {
	for _, shard := range s.cluster.Outdated(ctx, tenant) {
		err := mover.Evict(ctx, s.cluster, tenant, shard, false)
		if err == nil {
			err = s.apps[shard].removeMoved(ctx, tenant, false)
		}
		if err != nil {
			return fmt.Errorf("remove the older copy from shard %q: %w", shard, err)
		}
	}
	return nil
}

// takeSide takes over the App's side of a move. If the side is the source of a stored move, it refuses the tenant's
// deletion from now on. The caller closes the side's pool.
func (a *App) takeSide(ctx context.Context, tenant string, number int64, source bool) (*mover.Side, error) {
	store, err := a.openStore(ctx)
	if err != nil {
		return nil, err
	}
	pool, _, err := a.connect(ctx)
	if err != nil {
		return nil, err
	}
	side := &mover.Side{
		Claim: tenantsql.Claim{Schema: a.cfg.Schema, Tenant: tenant, Number: number}, Pool: pool, Store: store, Tags: a.wiring.Tags(pool, a.cfg.Schema),
		Remove: func(ctx context.Context, returning bool) error { return a.removeMoved(ctx, tenant, returning) },
	}
	if source {
		err = tenantsql.Table{DB: pool, Schema: a.cfg.Schema}.MarkCopying(ctx, tenant, number)
	}
	if err == nil {
		err = side.Take(ctx)
	}
	if err != nil {
		pool.Close()
		return nil, err
	}
	return side, nil
}

// removeMoved removes the data of a tenant that has left. The tenant cannot return while a read model may still have
// its rows, because that would apply its events twice.
func (a *App) removeMoved(ctx context.Context, tenant string, returning bool) error {
	status, err := a.Erasures().Await(ctx, erasure.Request{Tenant: tenant, Moved: true, Actor: "daybook", Reason: "move"})
	if err != nil {
		return err
	}
	for _, f := range a.checks.LogRemains(status) {
		if returning && finding.Counts(f) {
			return fmt.Errorf("%w: %s", ErrFinding, f)
		}
	}
	return nil
}

// ExportHistory calls [App.ExportHistory] on one shard after the other, with a directory dir/SHARD for each. If a shard
// fails, the others are still exported, and the error names it.
//
// A tenant whose move is unfinished can be in the files of both shards. Rows with the same stream_id, version and part
// are copies of each other.
func (s *Shards) ExportHistory(ctx context.Context, dir string, version int, more ...*eventstore.Catalog) (written int, err error) {
	if err := s.checkWiring(); err != nil {
		return 0, err
	}
	if err := history.CheckArguments(dir, version, tenancy.From(ctx)); err != nil {
		return 0, fmt.Errorf("daybook: export history: %w", err)
	}
	return history.EachShard(ctx, s.cluster, dir, func(shard, dir string) (int, error) {
		return s.apps[shard].ExportHistory(ctx, dir, version, more...)
	})
}

// Close is [App.Close] for all shards.
func (s *Shards) Close() {
	s.stopRun()
	s.release()
}

func (s *Shards) release() {
	defer s.setPhase(stopped)
	_ = s.cluster.Each(func(shard string) error {
		s.apps[shard].Close()
		s.cluster.Pools[shard].Close()
		return nil
	})
}
