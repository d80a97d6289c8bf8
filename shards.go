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

	"github.com/daybook-go/daybook/internal/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/pg/placement"
	"github.com/daybook-go/daybook/internal/worker/limits"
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
	s.cluster.Pools[name], s.apps[name] = own, New(pool, cfg)
	cfg.limits.Shards[name] = s.apps[name].bus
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
	return listMistakes(errs...)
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
