package pgsql

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
)

const (
	// TooManyConnections is the SQLSTATE of the limits of a role, a database and the server.
	TooManyConnections = "53300"
	// LimitRemedy says what to do about a limit of connections.
	LimitRemedy = "lower Config.MaxConns (default 16) and the size of the application's pool until all processes together fit the limit, " +
		"raise the limit, or use a pooler in transaction mode"
	// ServerLimitSQL is the number of connections that the server allows to ordinary roles.
	ServerLimitSQL = `current_setting('max_connections')::int - current_setting('superuser_reserved_connections')::int
         - coalesce(current_setting('reserved_connections', true)::int, 0)`

	limitKey = "daybook.limit"
	// shortageLasts is how long a refusal counts as current.
	shortageLasts = 15 * time.Second
	// poolerPatience is how long a pooler may take to assign a server connection.
	poolerPatience   = 3 * time.Second
	logShortageEvery = time.Minute
	// makeRoomEvery keeps a burst of refusals from closing every connection as soon as it is released.
	makeRoomEvery = 250 * time.Millisecond
)

// Limit handles the refusals of a server that has too few connections for an App. It adds the numbers and the remedy to
// each, and closes idle connections so that the next attempt finds room. It is safe for concurrent use.
type Limit struct {
	maxConns int32
	user     *pgxpool.Pool
	log      *slog.Logger

	mu                        sync.Mutex
	allowed                   string          // the lowest limit of the server, once it is known
	pools                     []*pgxpool.Pool // those of [NewPool] that have connections
	reason                    string          // of the latest refusal
	refused, logged, madeRoom time.Time
}

// NewLimit returns the Limit of an App that opens maxConns connections beside the application's pool user.
func NewLimit(maxConns int32, user *pgxpool.Pool, log *slog.Logger) *Limit {
	return &Limit{maxConns: maxConns, user: user, log: log}
}

// Watch handles the refusals of connections that are opened with cfg or a copy of it. The hooks of cfg stay in effect.
func (l *Limit) Watch(cfg *pgxpool.Config) {
	Configure(cfg, func(c *pgx.ConnConfig) {
		next := c.OnPgError
		c.OnPgError = func(conn *pgconn.PgConn, err *pgconn.PgError) bool {
			keep := next == nil || next(conn, err)
			if loggingIn := conn.TxStatus() == 0; loggingIn && mayBeLimit(err) {
				// No hook can wrap the error of a login, and only Message is printed.
				err.Message += ": " + l.advice(err.Code == TooManyConnections)
				err.Where = limitKey // for explainLimit; a login has no context of its own
				l.noteShortage(err.Message)
			}
			return keep
		}
	})
	AfterConnect(cfg, func(_ context.Context, conn *pgx.Conn) error {
		conn.PgConn().CustomData()[limitKey] = l
		return nil
	})
}

// WatchPooler extends [Limit.Watch] to a pooler that accepts a client, and then lets it wait for a server connection.
func (l *Limit) WatchPooler(cfg *pgxpool.Config) {
	AfterConnect(cfg, func(ctx context.Context, conn *pgx.Conn) error {
		slow := time.AfterFunc(poolerPatience, func() { l.noteShortage("the pooler assigns no server connection: " + l.advice(false)) })
		defer slow.Stop()
		return conn.Ping(ctx)
	})
}

// mayBeLimit judges the error of a login. PgBouncer and Supavisor have one code each for most refusals, and unlike the
// server they name no routine.
func mayBeLimit(err *pgconn.PgError) bool {
	return err.Code == TooManyConnections || err.Routine == "" && (err.Code == "08P01" || err.Code == "XX000")
}

// MetLimit reports whether err is a failed login that may have met a limit of connections.
func MetLimit(err error) bool {
	_, connecting := errors.AsType[*pgconn.ConnectError](err)
	server, ok := errors.AsType[*pgconn.PgError](err)
	return connecting && ok && mayBeLimit(server)
}

// explainLimit adds the remedy to such an error, unless a [Limit] has done so.
func explainLimit(err error) error {
	server, _ := errors.AsType[*pgconn.PgError](err)
	if !MetLimit(err) || server.Where == limitKey || errors.Is(err, errLimit) {
		return err
	}
	return fmt.Errorf("%w: %w", err, errLimit)
}

var errLimit = errors.New("if all connections are taken, " + LimitRemedy)

// Read learns the lowest limit of the server, which its refusals do not state. It warns if this process alone can exceed it.
func (l *Limit) Read(ctx context.Context, db DB) {
	const sql = `
SELECT 'the role', rolconnlimit FROM pg_roles WHERE rolname = session_user AND rolconnlimit >= 0
UNION ALL SELECT 'the database', datconnlimit FROM pg_database WHERE datname = current_database() AND datconnlimit >= 0
UNION ALL SELECT 'max_connections', ` + ServerLimitSQL + ` ORDER BY 2 LIMIT 1`
	var name string
	var allowed int32
	if db.QueryRow(ctx, sql).Scan(&name, &allowed) != nil {
		return // the advice then lacks this number
	}
	l.mu.Lock()
	l.allowed = fmt.Sprintf("%s allows %d, and ", name, allowed)
	l.mu.Unlock()
	if allowed < l.maxConns+l.user.Stat().MaxConns() {
		l.log.Warn("the process can exceed the limit of connections", "remedy", l.advice(true))
	}
}

func (l *Limit) advice(fromServer bool) string {
	need := fmt.Sprintf("this process opens up to %d connections (Config.MaxConns) and %d of the application's pool", l.maxConns, l.user.Stat().MaxConns())
	if !fromServer {
		return need + "; if the pooler is full, " + LimitRemedy
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.allowed + need + ": " + LimitRemedy
}

// Shortage describes a recent refusal, or returns "".
func (l *Limit) Shortage() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	if time.Since(l.refused) > shortageLasts {
		return ""
	}
	return l.reason
}

func (l *Limit) noteShortage(reason string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.reason = reason
	l.refused = time.Now()
	if time.Since(l.logged) >= logShortageEvery {
		l.logged = l.refused
		l.log.Warn("the App gets no further connection", "error", reason)
	}
	if time.Since(l.madeRoom) >= makeRoomEvery {
		l.madeRoom = l.refused
		go l.makeRoom(slices.Clone(l.pools))
	}
}

// makeRoom closes the idle connections that pools have beyond their first. If each is down to one, the application's pool
// gives way too, because by default it keeps an idle connection for half an hour.
func (l *Limit) makeRoom(pools []*pgxpool.Pool) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	pools = slices.DeleteFunc(pools, func(pool *pgxpool.Pool) bool { return surplus(pool) <= 0 })
	if len(pools) == 0 && surplus(l.user) > 0 {
		pools = append(pools, l.user)
	}
	for _, pool := range pools {
		n := surplus(pool)
		for i, conn := range pool.AcquireAllIdle(ctx) {
			if i < n {
				_ = conn.Conn().Close(ctx) // the pool drops a closed connection
			}
			conn.Release()
		}
	}
}

func surplus(pool *pgxpool.Pool) int {
	stat := pool.Stat()
	cfg := pool.Config()
	return int(stat.AcquiredConns() + stat.IdleConns() - max(1, cfg.MinConns, cfg.MinIdleConns))
}

// yieldToLimit lets the [Limit] of conn, if it has one, close the idle connections of pool.
func yieldToLimit(conn *pgconn.PgConn, pool *pgxpool.Pool) {
	l, watched := conn.CustomData()[limitKey].(*Limit)
	if !watched || pool == nil {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.pools = slices.DeleteFunc(l.pools, func(other *pgxpool.Pool) bool { return other == pool || other.Stat().TotalConns() == 0 })
	l.pools = append(l.pools, pool)
}
