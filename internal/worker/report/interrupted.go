package report

import (
	"context"
	"errors"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
)

const (
	// patience is the wait after which a caller that hangs up has timed out. A server sees no difference between the two.
	patience = 5 * time.Second
	// poolPatience replaces it while the caller cannot get a connection.
	poolPatience = 250 * time.Millisecond
)

// Interrupted judges a call that has failed with err. It reports false unless the end of ctx, or of a context derived
// from it, was the reason.
func (c Call) Interrupted(ctx context.Context, err error) (e Ending, ok bool) {
	switch ended := ctx.Err(); {
	case errors.Is(ended, context.Canceled) && !errors.Is(context.Cause(ctx), context.DeadlineExceeded):
		waited := c.Elapsed()
		if waited >= patience || waited >= poolPatience && c.LacksConnection() {
			return TimedOut, true
		}
		return Uncounted, true
	case ended != nil, errors.Is(err, context.DeadlineExceeded):
		return TimedOut, true
	}
	return Uncounted, false
}

// Using returns the call of work that needs a connection of db, if that is a pool.
func (c Call) Using(db any) Call {
	c.pool, _ = db.(*pgxpool.Pool)
	if c.pool != nil && c.counter != nil && c.counter.pool.Load() != c.pool {
		c.counter.pool.Store(c.pool)
	}
	return c
}

// LacksConnection reports whether all connections of the call's pool are in use.
func (c Call) LacksConnection() bool { return exhausted(c.pool) != "" }

// exhausted returns the size of pool if all its connections are in use, and otherwise "".
func exhausted(pool *pgxpool.Pool) (size string) {
	if pool == nil {
		return ""
	}
	if stat := pool.Stat(); stat.AcquiredConns() >= stat.MaxConns() {
		return strconv.Itoa(int(stat.MaxConns()))
	}
	return ""
}

// blamePool makes pool the cause of f if all its connections are in use.
func blamePool(f *Failure, pool *pgxpool.Pool) {
	if size := exhausted(pool); size != "" {
		f.Cause = PoolExhausted
		f.Object = size
	}
}
