package service

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/app/instrument"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// MinConns is the smallest size that [Open] accepts.
const MinConns = 3

const (
	// Sizes of the pool that components share when the application has set no limit.
	defaultWork, defaultReserve = 8, 2

	maxIdle      = 5 * time.Second
	closeTimeout = 500 * time.Millisecond
)

// Pool holds the connections of all components that run together. It is separate from the application's pool, so that
// neither can starve the other. Work, Leases and Background may each have a single connection, and may be the same
// pool, so callers must hold only one connection at a time.
type Pool struct {
	// Work serves active consumers; a standby leaves it empty. Transactions that run user code use [Pool.Acquire].
	Work *pgxpool.Pool
	// Leases is reserved for taking, renewing and releasing leases.
	Leases *pgxpool.Pool
	// Background serves setup, polling, cleanup and health checks.
	Background *pgxpool.Pool
	// Latency extends the timeouts of statements on these connections.
	Latency *pgsql.Latency
	// Watchdog ends these connections if they go silent. A worker limits it to its lease.
	Watchdog *pgsql.Watchdog
	// Hooks is the telemetry of the App that opened the pool, or nil.
	Hooks *instrument.Hooks
	// Roles are the roles of that App.
	Roles []string
	// Session ends the names of the pool's workers and reports. It is empty unless the pool is from [OpenDirect].
	Session string
	// Shared holds the state of packages that batch statements across components, under keys of their own.
	Shared sync.Map

	user     *pgxpool.Pool
	handlers *pgxpool.Pool // Work, except in a pool of MinConns connections
	slots    chan struct{} // one per running handler
	waiting  atomic.Int32  // handlers that wait for another consumer
	users    int           // guarded by sharedMu
	reports  reporters
}

// Open returns a pool of at most maxConns connections, for components that were created from the application's pool
// user. It connects on demand, using cfg.
func Open(user *pgxpool.Pool, cfg *pgxpool.Config, maxConns int) (*Pool, error) {
	return openWithin(user, cfg, maxConns, 0)
}

// OpenDirect is [Open] for connections that lead through no pooler. Other processes notice at once when its sessions
// have ended; see [registry.SessionEndedSQL].
func OpenDirect(user *pgxpool.Pool, cfg *pgxpool.Config, maxConns int) (*Pool, error) {
	return openWithin(user, cfg, maxConns, 1+rand.Int64N(1<<56))
}

func openWithin(user *pgxpool.Pool, cfg *pgxpool.Config, maxConns int, sessionKey int64) (*Pool, error) {
	if maxConns < MinConns {
		return nil, fmt.Errorf("service: open pool: %d connections are too few: allow at least %d", maxConns, MinConns)
	}
	return open(user, cfg.Copy(), maxConns-2, 1, sessionKey)
}

// open takes no session lock if sessionKey is 0.
func open(user *pgxpool.Pool, cfg *pgxpool.Config, work, reserve int, sessionKey int64) (*Pool, error) {
	pgsql.CloseIdle(cfg, maxIdle)
	if cfg.ShouldPing == nil { // a broken idle connection costs one retry; a ping would cost a round trip per batch
		cfg.ShouldPing = func(context.Context, pgxpool.ShouldPingParams) bool { return false }
	}
	latency := new(pgsql.Latency)
	latency.Watch(cfg)
	watchdog := new(pgsql.Watchdog)
	watchdog.Watch(cfg)
	pgsql.Configure(cfg, func(c *pgx.ConnConfig) { watchConn(c, latency) })
	var session string
	leases, background := cfg, cfg
	if sessionKey != 0 {
		session = registry.SessionSuffix(sessionKey)
		leases, background = withSessionLock(cfg, sessionKey)
	}
	var err error
	sized := func(cfg *pgxpool.Config, n int) (db *pgxpool.Pool) {
		if cfg.MaxConns = int32(n); err == nil {
			db, err = pgsql.NewPool(context.Background(), cfg)
		}
		return db
	}
	slots := max(work-1, 1) // handlers leave one connection for short statements
	p := &Pool{
		Work: sized(cfg, work), Leases: sized(leases, reserve), Background: sized(background, reserve), Session: session,
		Latency: latency, Watchdog: watchdog, user: user, slots: make(chan struct{}, slots),
	}
	if p.handlers = p.Work; work == 1 { // handlers may need the only connection, so short statements use Background
		p.Work = p.Background
	}
	if err != nil {
		p.Close()
		return nil, err
	}
	return p, nil
}

// withSessionLock returns the configurations of the two pools whose connections hold the session lock. One of them
// keeps it while the other reconnects. Work holds none, because a handler's statement can outlast its process.
func withSessionLock(cfg *pgxpool.Config, key int64) (leases, background *pgxpool.Config) {
	background = cfg.Copy()
	pgsql.AfterConnect(background, func(ctx context.Context, conn *pgx.Conn) error {
		return conn.PgConn().Exec(ctx, fmt.Sprintf("SELECT pg_advisory_lock_shared(%d)", key)).Close()
	})
	const unlimited = 100 * 365 * 24 * time.Hour // a connection that was closed for its age would look like a crash
	leases = background.Copy()
	leases.MaxConnLifetime, leases.MaxConnIdleTime = unlimited, unlimited
	return leases, background
}

// OpenSide returns a pool of one connection, for a worker whose long statements must not hold a connection of a [Pool].
// Unlike the application's pool, it has a [pgsql.Watchdog]. It connects on demand, using cfg.
func OpenSide(cfg *pgxpool.Config) (*pgxpool.Pool, error) {
	cfg.MaxConns = 1
	pgsql.CloseIdle(cfg, maxIdle)
	return pgsql.NewPool(context.Background(), cfg)
}

// Close closes the connections. It waits briefly for those in use, which otherwise close when they are released.
func (p *Pool) Close() {
	ctx, closed := p.Latency.WithTimeout(context.Background(), closeTimeout)
	p.reports.stop(p.Latency)
	go func() {
		defer closed()
		for _, db := range []*pgxpool.Pool{p.Leases, p.Background, p.handlers} {
			if db != nil {
				db.Close()
			}
		}
	}()
	<-ctx.Done()
}

// WithPool returns the context for the workers of an App. Components that run with it report to p.Hooks, and use p's
// connections if they were created from the same application pool as p.
func WithPool(ctx context.Context, p *Pool) context.Context {
	return instrument.WithEnv(p.Hooks.WithoutSpan(ctx), instrument.Env{Hooks: p.Hooks, Pool: p})
}

var (
	sharedMu sync.Mutex
	shared   = map[*pgxpool.Pool]*Pool{} // by application pool, while a component runs
)

// join returns the pool for a component that was created from the application's pool user. The last component to leave
// a shared pool closes it.
func join(ctx context.Context, user *pgxpool.Pool) (p *Pool, leave func(), err error) {
	env, _ := instrument.EnvFrom(ctx)
	if p, ok := env.Pool.(*Pool); ok && p.user == user {
		return p, func() {}, nil
	}
	sharedMu.Lock()
	defer sharedMu.Unlock()
	if p = shared[user]; p == nil {
		if p, err = open(user, user.Config(), defaultWork, defaultReserve, 0); err != nil {
			return nil, nil, err
		}
		shared[user] = p
	}
	p.users++
	return p, func() {
		sharedMu.Lock()
		if p.users--; p.users == 0 {
			delete(shared, user)
			defer p.Close()
		}
		sharedMu.Unlock()
	}, nil
}
