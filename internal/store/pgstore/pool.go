package pgstore

import (
	"context"
	"slices"
	"sync"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// ownPool is the store's connection pool. Inside WithStreamsLocked, it sends statements to the connection that holds
// the locks, which it finds in the context. All other connections may be occupied by appends that wait for those locks.
type ownPool struct {
	*pgxpool.Pool
	owner *Store
}

// lockedKey is the context key of a store's heldConn.
type lockedKey struct{ owner *Store }

// heldConn is the transaction of a WithStreamsLocked call. mu serializes its statements.
type heldConn struct {
	mu      sync.Mutex
	tx      pgx.Tx
	streams []string // the locked streams, sorted
	key     *int64   // the locked idempotency key, or nil
}

func (p *ownPool) held(ctx context.Context) *heldConn {
	h, _ := ctx.Value(lockedKey{p.owner}).(*heldConn)
	return h
}

// checkNotLocked rejects an append to a stream that the caller has locked in another transaction. That append would
// wait forever.
func (p *ownPool) checkNotLocked(ctx context.Context, stream string) error {
	h := p.held(ctx)
	if h == nil {
		return nil
	}
	if _, mine := slices.BinarySearch(h.streams, stream); !mine {
		return nil
	}
	return &eventstore.InvalidError{
		Field: "Stream", Value: stream, Reason: "is locked by the caller itself", Remedy: "append through the callback's LockedStreams",
	}
}

// direct reports whether a statement can go straight to the pool. All others go through SendBatch.
func (p *ownPool) direct(ctx context.Context) bool {
	return !p.owner.cfg.TransactionPooler && p.held(ctx) == nil
}

// Query runs a query. The rows must be closed before the caller does anything else with the store.
func (p *ownPool) Query(ctx context.Context, sql string, args ...any) (pgx.Rows, error) {
	if p.direct(ctx) {
		return p.Pool.Query(ctx, sql, args...)
	}
	return pgsql.Batcher(p.SendBatch).Query(ctx, sql, args...)
}

// QueryRow runs a query. The row must be scanned before the caller does anything else with the store.
func (p *ownPool) QueryRow(ctx context.Context, sql string, args ...any) pgx.Row {
	if p.direct(ctx) {
		return p.Pool.QueryRow(ctx, sql, args...)
	}
	return pgsql.Batcher(p.SendBatch).QueryRow(ctx, sql, args...)
}

func (p *ownPool) Exec(ctx context.Context, sql string, args ...any) (pgconn.CommandTag, error) {
	if p.direct(ctx) {
		return p.Pool.Exec(ctx, sql, args...)
	}
	return pgsql.Batcher(p.SendBatch).Exec(ctx, sql, args...)
}

// SendBatch sends b in the transaction of WithStreamsLocked, if ctx has one. Otherwise b is its own transaction.
func (p *ownPool) SendBatch(ctx context.Context, b *pgx.Batch) pgx.BatchResults {
	h := p.held(ctx)
	if h == nil {
		if p.owner.cfg.TransactionPooler {
			return pgsql.SendBetween(ctx, p.Pool, pgsql.ReadCommittedSQL, b)
		}
		return p.Pool.SendBatch(ctx, b)
	}
	h.mu.Lock()
	return pgsql.OnClose(h.tx.SendBatch(ctx, b), h.mu.Unlock)
}

// maintenance returns a DB for statements that the role's timeouts must not end. Inside WithStreamsLocked, they belong to
// the caller's transaction.
func (p *ownPool) maintenance(ctx context.Context) pgsql.DB {
	if p.held(ctx) != nil {
		return p
	}
	return pgsql.Maintenance(p.Pool)
}

// withConn runs f on the connection of WithStreamsLocked, if ctx has one, or else on any connection.
func (p *ownPool) withConn(ctx context.Context, f func(conn *pgx.Conn) error) error {
	if h := p.held(ctx); h != nil {
		h.mu.Lock()
		defer h.mu.Unlock()
		return f(h.tx.Conn())
	}
	return p.AcquireFunc(ctx, func(conn *pgxpool.Conn) error { return f(conn.Conn()) })
}
