package projection

import (
	"context"
	"errors"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
)

// confinedHandlers returns nil unless d is a [Projection] whose handlers see one tenant, in a store that has tenants.
func (d *definition) confinedHandlers() *handlers {
	if h, _ := d.applier.(*handlers); h != nil && !h.global {
		return h
	}
	return nil
}

// requireTables refuses a projection whose Setup creates tables that cannot be confined to a tenant.
func (d *definition) requireTables() error {
	if d.confinedHandlers() == nil || d.setup == nil || len(d.tables) > 0 {
		return nil
	}
	return errors.New(`field Tables: is empty, so tenants would share the tables of Setup: list them in a new Version, each with the column "tenant"; ` +
		"or write `Global: true` if the projection is about all tenants")
}

// confineNew confines the tables that Setup has just created for b.
func (d *definition) confineNew(ctx context.Context, tx pgx.Tx, b versions.Build) error {
	if d.confinedHandlers() == nil {
		return nil
	}
	tenants, err := tenantsql.HasTenants(ctx, tx, b.Store)
	if tenants {
		_, err = b.Confine(ctx, tx)
	}
	return err
}

// confineInstalled confines an installed version in a store with tenants. If its handlers have seen all tenants so far,
// under an earlier release or with Global, it starts a rebuild. It returns the builds, which that changes.
func (d *definition) confineInstalled(ctx context.Context, tx pgx.Tx, builds []versions.Build) ([]versions.Build, error) {
	if _, ok := d.applier.(*handlers); !ok || len(d.tables) == 0 {
		return builds, nil
	}
	if d.confinedHandlers() == nil {
		return builds, d.declared().Unconfine(ctx, tx)
	}
	if created, err := d.declared().Confine(ctx, tx); !created || d.inline { // an inline projection cannot replay the log
		return builds, err
	}
	builds, err := versions.Lock(ctx, tx, d.ref.Store, d.ref.Name)
	if err != nil {
		return nil, err
	}
	err = versions.ReplaceRows(ctx, tx, builds, d.ref.Version, func(b versions.Build) error {
		_, _, err := d.runSetup(ctx, tx, b)
		return err
	})
	if err != nil {
		return nil, err
	}
	return versions.List(ctx, tx, d.ref.Store, d.ref.Name)
}
