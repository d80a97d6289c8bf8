package daybook

import (
	"context"
	"fmt"
	"sync/atomic"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/daybook-go/daybook/internal/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/pg/tenantsql"
	"github.com/daybook-go/daybook/outbox/inbox"
)

// guardInbox fails a message whose handler used this shard's transaction for a tenant that is not on it. An inbox
// receives the messages of all tenants.
func (a *App) guardInbox(handler inbox.Handler) inbox.Handler {
	if a.cfg.shard == "" || handler == nil {
		return handler
	}
	return func(ctx context.Context, tx pgx.Tx, m inbox.Message) error {
		tenant, watched := tenancy.Of(&m.EventData), &watchedTx{Tx: tx}
		if err := handler(ctx, watched, m); err != nil || tenant == "" || !watched.used.Load() || a.serves(ctx, tenant) {
			return err
		}
		row, err := tenantsql.Table{DB: tx, Schema: a.cfg.Schema}.Get(ctx, tenant)
		if err == nil && (row.State == tenancy.Unknown || row.State == tenancy.Left) {
			return fmt.Errorf("daybook: the inbox's handler used the transaction of shard %q for tenant %q, which is not on it: "+
				"call Shards.Send with a key, or run the inbox in an App that is not a shard", a.cfg.shard, tenant)
		}
		return err
	}
}

// watchedTx records whether a transaction was used.
type watchedTx struct {
	pgx.Tx
	used atomic.Bool
}

func (t *watchedTx) use() pgx.Tx { t.used.Store(true); return t.Tx }

func (t *watchedTx) Begin(ctx context.Context) (pgx.Tx, error) { return t.use().Begin(ctx) }
func (t *watchedTx) Conn() *pgx.Conn                           { return t.use().Conn() }
func (t *watchedTx) LargeObjects() pgx.LargeObjects            { return t.use().LargeObjects() }

func (t *watchedTx) Exec(ctx context.Context, sql string, args ...any) (pgconn.CommandTag, error) {
	return t.use().Exec(ctx, sql, args...)
}

func (t *watchedTx) Query(ctx context.Context, sql string, args ...any) (pgx.Rows, error) {
	return t.use().Query(ctx, sql, args...)
}

func (t *watchedTx) QueryRow(ctx context.Context, sql string, args ...any) pgx.Row {
	return t.use().QueryRow(ctx, sql, args...)
}

func (t *watchedTx) SendBatch(ctx context.Context, b *pgx.Batch) pgx.BatchResults {
	return t.use().SendBatch(ctx, b)
}

func (t *watchedTx) CopyFrom(ctx context.Context, table pgx.Identifier, columns []string, rows pgx.CopyFromSource) (int64, error) {
	return t.use().CopyFrom(ctx, table, columns, rows)
}
