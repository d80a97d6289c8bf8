package service

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// cancelTimeout limits the request that cancels an abandoned handler's statement.
const cancelTimeout = 250 * time.Millisecond

// Conn is a connection that can be taken away from an abandoned call.
type Conn struct {
	*pgx.Conn
	pool   *Pool
	pooled *pgxpool.Conn
	done   func() // called once, when the connection is released or revoked
	gone   atomic.Bool
}

// Acquire returns a connection for a transaction that runs user code. Callers are served in order. Within
// [Guard.Call], the wait does not count towards the timeout, and the connection is attached to the call.
func (p *Pool) Acquire(ctx context.Context) (*Conn, error) {
	resume := PauseTimeout(ctx)
	select {
	case p.slots <- struct{}{}:
		resume()
	case <-ctx.Done():
		resume()
		return nil, ctx.Err()
	}
	return p.acquire(ctx, p.handlers, func() { <-p.slots })
}

// AcquireShort is [Pool.Acquire] for a short transaction without user code. It does not queue behind handlers.
func (p *Pool) AcquireShort(ctx context.Context) (*Conn, error) {
	return p.acquire(ctx, p.Work, func() {})
}

func (p *Pool) acquire(ctx context.Context, db *pgxpool.Pool, done func()) (*Conn, error) {
	defer PauseTimeout(ctx)()
	pooled, err := db.Acquire(ctx)
	if err != nil {
		done()
		return nil, err
	}
	c := &Conn{Conn: pooled.Conn(), pool: p, pooled: pooled, done: done}
	watchOf(c.PgConn()).reset()
	c.Attach(ctx)
	return c, nil
}

// Attach makes c the connection of the guarded call of ctx, if there is one. c is revoked if that call is abandoned.
func (c *Conn) Attach(ctx context.Context) {
	if call := callOf(ctx); call != nil {
		call.conn.Store(c)
	}
}

// Gone reports whether c was released or revoked, and must not be used.
func (c *Conn) Gone() bool { return c.gone.Load() }

// Release returns c to its pool, unless it is gone.
func (c *Conn) Release() {
	if !c.gone.Swap(true) {
		c.pooled.Release()
		c.done()
	}
}

// revoke takes c from a handler that may still be using it. It closes the socket, so that the server rolls back, and
// removes c from the pool. Call dispose after the handler has returned.
func (c *Conn) revoke() (dispose func()) {
	if c == nil || c.gone.Swap(true) {
		return func() {}
	}
	pgsql.CloseSocket(c.PgConn())
	// A running statement would hold its locks until it next writes to the socket.
	ctx, cancel := c.pool.Latency.WithTimeout(context.Background(), cancelTimeout)
	defer cancel()
	_ = c.PgConn().CancelRequest(ctx) // reads only immutable state
	c.pooled.Hijack()
	c.done()
	return func() {
		if beforeClose := c.pool.Work.Config().BeforeClose; beforeClose != nil {
			beforeClose(c.Conn)
		}
		_ = c.Close(context.Background()) // cannot block on a closed socket
	}
}

// ErrYield ends a guarded call whose transaction must be rolled back and retried without counting an attempt.
var ErrYield = errors.New("all connections for handlers are held by handlers that wait for other projections; " +
	"this one is retried later: raise MaxConns if this happens often")

// BeginWait records that the handler of ctx, if any, waits for another consumer, which needs a connection too. If
// waiting handlers would then hold all connections, it cancels the handler's call with [ErrYield]. Call end when the
// wait is over.
func BeginWait(ctx context.Context) (end func()) {
	call := callOf(ctx)
	if call == nil || call.conn.Load() == nil || call.conn.Load().Gone() {
		return func() {}
	}
	c := call.conn.Load()
	if int(c.pool.waiting.Add(1)) >= cap(c.pool.slots) {
		call.cancel(ErrYield)
	}
	return func() { c.pool.waiting.Add(-1) }
}
