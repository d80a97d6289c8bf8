package postgres

import (
	"cmp"
	"context"
	"slices"
	"sync"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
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
	rows := &batchRows{results: p.sendOne(ctx, sql, args)}
	if rows.Rows, rows.err = rows.results.Query(); rows.err != nil {
		rows.Close()
	}
	return rows, rows.err
}

// QueryRow runs a query. The row must be scanned before the caller does anything else with the store.
func (p *ownPool) QueryRow(ctx context.Context, sql string, args ...any) pgx.Row {
	if p.direct(ctx) {
		return p.Pool.QueryRow(ctx, sql, args...)
	}
	return batchRow{p.sendOne(ctx, sql, args)}
}

func (p *ownPool) Exec(ctx context.Context, sql string, args ...any) (pgconn.CommandTag, error) {
	if p.direct(ctx) {
		return p.Pool.Exec(ctx, sql, args...)
	}
	results := p.sendOne(ctx, sql, args)
	tag, err := results.Exec()
	return tag, cmp.Or(err, results.Close())
}

// SendBatch sends b in the transaction of WithStreamsLocked, if ctx has one. Otherwise b is its own transaction.
func (p *ownPool) SendBatch(ctx context.Context, b *pgx.Batch) pgx.BatchResults {
	h := p.held(ctx)
	if h == nil {
		if p.owner.cfg.TransactionPooler {
			return p.sendReadCommitted(ctx, b)
		}
		return p.Pool.SendBatch(ctx, b)
	}
	h.mu.Lock()
	return heldBatch{h.tx.SendBatch(ctx, b), sync.OnceFunc(h.mu.Unlock)}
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

type heldBatch struct {
	pgx.BatchResults
	unlock func()
}

func (b heldBatch) Close() error {
	defer b.unlock()
	return b.BatchResults.Close()
}

func (p *ownPool) sendOne(ctx context.Context, sql string, args []any) pgx.BatchResults {
	if len(args) > 0 {
		if _, ok := args[0].(pgx.QueryExecMode); ok { // a batch always uses the mode of the pool
			args = args[1:]
		}
	}
	b := &pgx.Batch{}
	b.Queue(sql, args...)
	return p.SendBatch(ctx, b)
}

// batchRow is the row of a batch with one statement. Scanning it closes the batch.
type batchRow struct{ results pgx.BatchResults }

func (r batchRow) Scan(dest ...any) error {
	return cmp.Or(r.results.QueryRow().Scan(dest...), r.results.Close())
}

// batchRows are the rows of a batch with one statement. Closing or exhausting them closes the batch.
type batchRows struct {
	pgx.Rows
	results pgx.BatchResults
	err     error
}

func (r *batchRows) Close() {
	if r.results != nil {
		r.Rows.Close()
		r.err, r.results = cmp.Or(r.err, r.results.Close()), nil
	}
}

func (r *batchRows) Next() bool {
	if r.Rows.Next() {
		return true
	}
	r.Close()
	return false
}

// Err also returns the error of a failed commit.
func (r *batchRows) Err() error { return cmp.Or(r.Rows.Err(), r.err) }
