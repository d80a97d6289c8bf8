package daybook

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/pg/tenantsql"
	"github.com/daybook-go/daybook/internal/sentinel"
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
		tenant := tenancy.Of(&m.EventData)
		if _, listed := a.deletedTenants.Load(tenant); listed && a.isDeleted(ctx, tenant) { // a restore can undo a deletion
			return sentinel.ErrDeletedElsewhere
		}
		var watched txWatcher
		err := handler(ctx, &pgsql.Intercepted{Tx: tx, By: &watched}, m)
		if err != nil && tenant != "" && !watched.used.Load() && a.isDeleted(ctx, tenant) {
			return sentinel.ErrDeletedElsewhere
		}
		if err != nil || tenant == "" || !watched.used.Load() || a.serves(ctx, tenant) {
			return err
		}
		row, err := tenantsql.Table{DB: tx, Schema: a.cfg.Schema}.Get(ctx, tenant)
		if err == nil && (row.State == tenancy.Unknown || row.State == tenancy.Left || row.State == tenancy.Arriving) {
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

// txWatcher records whether a transaction was used.
type txWatcher struct{ used atomic.Bool }

func (w *txWatcher) Use() { w.used.Store(true) }

func (*txWatcher) Statement(sql string, args []any) (string, []any) { return sql, args }
