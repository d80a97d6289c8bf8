package tenantsql

import (
	"context"
	"time"

	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// HoldErasures makes the store refuse the tenant's erasures and stream deletions for the given time.
func (c *Claim) HoldErasures(ctx context.Context, db pgsql.DB, d time.Duration) error {
	tag, err := pgsql.Maintenance(db).Exec(ctx, pgsql.Expand(`
UPDATE {schema}.tenant_moves SET erasures_resume = clock_timestamp() + make_interval(secs => $3)
 WHERE tenant = $1 AND mover = $2`, c.Schema), c.Tenant, c.Number, d.Seconds())
	if err == nil && tag.RowsAffected() == 0 {
		return ErrTakenOver
	}
	return err
}

// RenewErasureHold is [Claim.HoldErasures] for a hold that has not been ended, and is more than half over.
func (c *Claim) RenewErasureHold(ctx context.Context, db pgsql.DB, d time.Duration) error {
	_, err := pgsql.Maintenance(db).Exec(ctx, pgsql.Expand(`
UPDATE {schema}.tenant_moves SET erasures_resume = clock_timestamp() + make_interval(secs => $3)
 WHERE tenant = $1 AND mover = $2 AND erasures_resume < clock_timestamp() + make_interval(secs => $3) / 2`, c.Schema), c.Tenant, c.Number, d.Seconds())
	return err
}

// Paused returns how long the move has kept the tenant out of service, in all its pauses. If the tenant has left, the last
// one lasts until now.
func (c *Claim) Paused(ctx context.Context, db pgsql.DB) (d time.Duration, err error) {
	err = db.QueryRow(ctx, pgsql.Expand(`
SELECT m.paused + CASE t.state WHEN 'left' THEN clock_timestamp() - t.since ELSE '0' END
  FROM {schema}.tenant_moves m JOIN {schema}.tenants t ON t.name = m.tenant WHERE m.tenant = $1`, c.Schema), c.Tenant).Scan(&d)
	return d, err
}

// ReopenOverdue serves the tenants again whose pause should have ended more than grace ago. It skips a tenant whose move
// is in a transaction. The move then fails at its next change of state.
func (t Table) ReopenOverdue(ctx context.Context, grace time.Duration) error {
	_, err := pgsql.Maintenance(t.DB).Exec(ctx, t.sql(`
UPDATE {schema}.tenants t SET state = m.resumes_as, since = clock_timestamp()
  FROM (SELECT x.tenant, x.resumes_as FROM {schema}.tenant_moves x
         WHERE x.pause_ends < clock_timestamp() - make_interval(secs => $1) FOR UPDATE SKIP LOCKED) m
 WHERE t.name = m.tenant AND t.state IN ('draining', 'leaving')`), grace.Seconds())
	return pgsql.MarkOwn(err)
}
