package daybook

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/daybook-go/daybook/internal/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/pg/tenantsql"
	"github.com/daybook-go/daybook/internal/worker/service"
	"github.com/daybook-go/daybook/outbox/inbox"
)

// guardInbox fails a message whose handler used this shard's transaction for a tenant that is not on it. An inbox
// receives the messages of all tenants. Those of a deleted tenant are skipped, so that they leave no dead letters.
func (a *App) guardInbox(handler inbox.Handler) inbox.Handler {
	if a.cfg.shard == "" || handler == nil {
		return handler
	}
	return func(ctx context.Context, tx pgx.Tx, m inbox.Message) error {
		tenant, watched := tenancy.Of(&m.EventData), &watchedTx{Tx: tx}
		if _, listed := a.deletedTenants.Load(tenant); listed && a.isDeleted(ctx, tenant) { // a restore can undo a deletion
			return nil
		}
		err := handler(ctx, watched, m)
		if err != nil && tenant != "" && !watched.used.Load() && a.isDeleted(ctx, tenant) {
			return nil
		}
		if err != nil || tenant == "" || !watched.used.Load() || a.serves(ctx, tenant) {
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

// isDeleted reports whether a shard confirms the deletion of tenant.
func (a *App) isDeleted(ctx context.Context, tenant string) bool {
	_, state, _ := a.cfg.cluster.Locate(ctx, tenant)
	return state == tenancy.Deleting || state == tenancy.Deleted
}

// purgeInboxes applies the deletions that this shard's inboxes have missed, through a crash, an outage or a restore.
func (a *App) purgeInboxes(ctx context.Context) error {
	reporter, leave := service.Reporter(ctx, a.cfg.Schema, a.pool)
	defer leave()
	cluster, purged := a.cfg.cluster, map[string][]string{}
	service.Periodic{
		Every: time.Minute, Logger: a.cfg.Logger, Reporter: reporter, Name: "deleted tenants",
		Failed: "removing deleted tenants from the inboxes failed", Recovered: "deleted tenants are removed from the inboxes again",
		Do: func(ctx context.Context) error {
			for _, shard := range cluster.Names() {
				deleted, err := cluster.Deleted(ctx, shard)
				if err != nil || slices.Equal(deleted, purged[shard]) { // Shards.Health reports a shard that is down
					continue
				}
				for _, tenant := range deleted {
					a.deletedTenants.Store(tenant, true)
				}
				if _, err := cluster.PurgeInboxes(ctx, a.cfg.shard, deleted); err != nil {
					return err
				}
				purged[shard] = deleted
			}
			return nil
		},
	}.Run(ctx)
	return nil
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
