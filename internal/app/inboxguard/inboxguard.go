// Package inboxguard keeps the inboxes of a shard from storing data of tenants that are elsewhere or deleted.
package inboxguard

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/base/sentinel"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/placement"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
	"github.com/daybook-go/daybook/internal/worker/service"
	"github.com/daybook-go/daybook/outbox/inbox"
)

// Guard guards all inboxes of one shard. It is safe for concurrent use.
type Guard struct {
	Cluster *placement.Cluster
	Shard   string
	Pool    *pgxpool.Pool // the application's pool for the shard
	Logger  *slog.Logger
	// Serves reports whether a tenant is active on the shard. It usually takes no query.
	Serves func(ctx context.Context, tenant string) bool

	deletedTenants sync.Map // of all shards, as far as Purge has read them
}

// Wrap fails a message whose handler used this shard's transaction for a tenant that is not on it. An inbox
// receives the messages of all tenants. Those of a deleted tenant are skipped, so that they leave no dead letters.
// A nil Guard returns handler as it is.
func (g *Guard) Wrap(handler inbox.Handler) inbox.Handler {
	if g == nil || handler == nil {
		return handler
	}
	return func(ctx context.Context, tx pgx.Tx, m inbox.Message) error {
		tenant := tenancy.Of(&m.EventData)
		if _, listed := g.deletedTenants.Load(tenant); listed && g.isDeleted(ctx, tenant) { // a restore can undo a deletion
			return sentinel.ErrDeletedElsewhere
		}
		var watched txWatcher
		err := handler(ctx, &pgsql.Intercepted{Tx: tx, By: &watched}, m)
		if err != nil && tenant != "" && !watched.used.Load() && g.isDeleted(ctx, tenant) {
			return sentinel.ErrDeletedElsewhere
		}
		if err != nil || tenant == "" || !watched.used.Load() || g.Serves(ctx, tenant) {
			return err
		}
		row, err := tenantsql.Table{DB: tx, Schema: g.Cluster.Schema}.Get(ctx, tenant)
		if err == nil && (row.State == tenancy.Unknown || row.State == tenancy.Left || row.State == tenancy.Arriving) {
			return fmt.Errorf("daybook: the inbox's handler used the transaction of shard %q for tenant %q, which is not on it: "+
				"call Shards.Send with a key, or run the inbox in an App that is not a shard", g.Shard, tenant)
		}
		return err
	}
}

// isDeleted reports whether a shard confirms the deletion of tenant.
func (g *Guard) isDeleted(ctx context.Context, tenant string) bool {
	_, state, _ := g.Cluster.Locate(ctx, tenant)
	return state == tenancy.Deleting || state == tenancy.Deleted
}

// Purge applies the deletions that this shard's inboxes have missed, through a crash, an outage or a restore.
func (g *Guard) Purge(ctx context.Context) error {
	reporter, leave := service.Reporter(ctx, g.Cluster.Schema, g.Pool)
	defer leave()
	cluster, purged := g.Cluster, map[string][]string{}
	service.Periodic{
		Every: time.Minute, Logger: g.Logger, Reporter: reporter, Name: "deleted tenants",
		Failed: "removing deleted tenants from the inboxes failed", Recovered: "deleted tenants are removed from the inboxes again",
		Do: func(ctx context.Context) error {
			for _, shard := range cluster.Names() {
				deleted, err := cluster.Deleted(ctx, shard)
				if err != nil || slices.Equal(deleted, purged[shard]) { // Shards.Health reports a shard that is down
					continue
				}
				for _, tenant := range deleted {
					g.deletedTenants.Store(tenant, true)
				}
				if _, err := cluster.PurgeInboxes(ctx, g.Shard, deleted); err != nil {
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
