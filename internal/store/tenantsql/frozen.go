package tenantsql

import (
	"context"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// A move freezes a tenant that is leaving before it copies the tenant's waiting work. A later change of that work would
// stay behind, so its transaction must fail.

// RefuseFrozen queues a statement that fails if one of the tenants is frozen, is arriving or has left. The error matches
// eventstore.ErrTenantMoved. Otherwise a move waits for the end of the transaction, which must be read committed.
// It ignores empty names.
func RefuseFrozen(b *pgx.Batch, schema string, tenants ...string) {
	if !slices.ContainsFunc(tenants, func(name string) bool { return name != "" }) {
		return
	}
	b.Queue(pgsql.Expand(`SELECT {schema}.refuse_frozen($1::text[])`, schema), tenants).Fn = func(results pgx.BatchResults) error {
		_, err := results.Exec()
		return Explain(err)
	}
}

// CheckFrozen is [RefuseFrozen] in a round trip of its own.
func CheckFrozen(ctx context.Context, tx pgx.Tx, schema string, tenants ...string) error {
	b := &pgx.Batch{}
	if RefuseFrozen(b, schema, tenants...); b.Len() == 0 {
		return nil
	}
	return tx.SendBatch(ctx, b).Close()
}

// SetFrozen freezes or thaws a tenant that is leaving. Any change of its state thaws it too. db must not be a transaction.
func (c *Claim) SetFrozen(ctx context.Context, db pgsql.DB, frozen bool) error {
	var held bool
	err := pgsql.Maintenance(db).QueryRow(ctx, pgsql.Expand(`SELECT {schema}.freeze_tenant($1, $2, $3)`, c.Schema), c.Tenant, c.Number, frozen).Scan(&held)
	if err == nil && !held {
		return ErrTakenOver
	}
	return err
}
