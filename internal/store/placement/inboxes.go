package placement

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/base/finding"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
)

// An inbox receives the messages of the tenants of all shards, so a deletion must also reach the other shards.

// FinishDeletion removes a tenant that home has deleted from the inboxes of the other shards, and the error of its last
// move from the directory. It describes the copies that may remain.
func (c *Cluster) FinishDeletion(ctx context.Context, tenant, home string) (unchecked []finding.Finding) {
	for _, shard := range slices.DeleteFunc(c.Names(), func(name string) bool { return name == home }) {
		var hasInbox bool
		a, err := c.ask(ctx, shard, tenant)
		if err == nil {
			hasInbox, err = c.PurgeInboxes(ctx, shard, []string{tenant})
		}
		if err != nil {
			unchecked = append(unchecked, finding.Finding{
				Code: "deletion-unchecked", Subject: "shard/" + shard,
				Cause:  fmt.Sprintf("an inbox of shard %q may still have dead letters of the tenant (%s)", shard, strings.Join(strings.Fields(err.Error()), " ")),
				Remedy: "wait for its workers, or repeat the deletion",
			})
		} else if hasInbox && tenancy.State(a.state) == tenancy.Left {
			unchecked = append(unchecked, finding.Finding{
				Code: "deletion-unchecked", Subject: "shard/" + shard,
				Cause:  fmt.Sprintf("a deletion does not reach the data that inbox handlers wrote on shard %q before the tenant moved", shard),
				Remedy: "delete it there, then accept this finding",
			})
		}
	}
	_ = c.DropError(ctx, tenant, 0) // the workers drop it later if the directory is down
	return unchecked
}

// PurgeInboxes removes from shard the dead letters and blocked messages of tenants that other shards have deleted.
func (c *Cluster) PurgeInboxes(ctx context.Context, shard string, tenants []string) (hasInbox bool, err error) {
	err = pgsql.Maintenance(c.Pools[shard]).QueryRow(ctx, c.sql(`SELECT {schema}.purge_inboxes($1::text[])`), tenants).Scan(&hasInbox)
	return hasInbox, pgsql.MarkOwn(err)
}

// Deleted returns the tenants that shard has deleted, sorted.
func (c *Cluster) Deleted(ctx context.Context, shard string) (tenants []string, err error) {
	if err := c.Verify(ctx, shard); err != nil {
		return nil, err
	}
	err = c.scanRow(ctx, shard, `SELECT ARRAY(`+tenantsql.InStateSQL(tenancy.Deleted)+` ORDER BY 1)`, nil, &tenants)
	return tenants, err
}
