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

// ownPool is the store's pool. Who has streams locked works on the connection that holds the locks, by the context: all
// others may be taken by appends that wait for these very streams.
type ownPool struct {
	*pgxpool.Pool
	owner *Store
}

// lockedKey finds the heldConn of a store in a context.
type lockedKey struct{ owner *Store }

// heldConn is the transaction of who has streams locked. Its statements follow each other.
type heldConn struct {
	mu      sync.Mutex
	tx      pgx.Tx
	streams []string // that an append on another connection would wait for until the end of time; sorted
	key     *int64   // the same of a key
}

func (p *ownPool) held(ctx context.Context) *heldConn {
	h, _ := ctx.Value(lockedKey{p.owner}).(*heldConn)
	return h
}

// waitsForItself refuses an append on a connection of its own by who has its stream locked.
func (p *ownPool) waitsForItself(ctx context.Context, stream string) error {
	h := p.held(ctx)
	if h == nil {
		return nil
	}
	if _, mine := slices.BinarySearch(h.streams, stream); !mine {
		return nil
	}
	return &eventstore.InvalidError{
		Field: "Stream", Value: stream, Reason: "is locked by the caller itself", Remedy: "append through what WithStreamsLocked gives",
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

// Exec runs a statement.
func (p *ownPool) Exec(ctx context.Context, sql string, args ...any) (pgconn.CommandTag, error) {
	if p.direct(ctx) {
		return p.Pool.Exec(ctx, sql, args...)
	}
	results := p.sendOne(ctx, sql, args)
	tag, err := results.Exec()
	return tag, cmp.Or(err, results.Close())
}

// SendBatch sends statements, which are one transaction only when they are sent outside of one.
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

// with runs f on a connection.
func (p *ownPool) with(ctx context.Context, f func(conn *pgx.Conn) error) error {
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

// Close gives the connection back.
func (b heldBatch) Close() error {
	defer b.unlock()
	return b.BatchResults.Close()
}

// sendOne is SendBatch for one statement.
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

// batchRow is the only result of a batch.
type batchRow struct{ results pgx.BatchResults }

// Scan reads the row and closes the batch.
func (r batchRow) Scan(dest ...any) error {
	return cmp.Or(r.results.QueryRow().Scan(dest...), r.results.Close())
}

// batchRows are the only result of a batch.
type batchRows struct {
	pgx.Rows
	results pgx.BatchResults
	err     error
}

// Close closes the batch too.
func (r *batchRows) Close() {
	if r.results != nil {
		r.Rows.Close()
		r.err, r.results = cmp.Or(r.err, r.results.Close()), nil
	}
}

// Next closes the batch after the last row.
func (r *batchRows) Next() bool {
	if r.Rows.Next() {
		return true
	}
	r.Close()
	return false
}

// Err includes a failed commit.
func (r *batchRows) Err() error { return cmp.Or(r.Rows.Err(), r.err) }
