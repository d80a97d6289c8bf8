package daybook

import (
	"context"
	"errors"
	"fmt"
	"iter"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/pg/tenantsql"
)

// WithTenant returns a context for one tenant. With [Config.Tenants], commands, loads and reads need one, and reach only
// that tenant's data. It sets the Tenant of the context's [eventstore.Metadata]; an empty name removes it.
func WithTenant(ctx context.Context, tenant string) context.Context {
	return tenancy.Replace(ctx, tenant)
}

// Tenant describes a tenant of a store.
type Tenant = tenantsql.Row

// Tenants manages the tenants of an App with [Config.Tenants]. Its methods use the pool passed to [New].
type Tenants struct{ app *App }

// Tenants returns the App's tenants.
func (a *App) Tenants() Tenants { return Tenants{a} }

func (t Tenants) table() tenantsql.Table {
	return tenantsql.Table{DB: t.app.pool, Schema: t.app.cfg.Schema}
}

// Add adds a tenant, which every process serves at once. It inserts one row. Adding an active tenant again does nothing.
//
// A name has up to 64 ASCII letters, digits, "-", "_" and ".". It is stored with every event and outlasts a deletion,
// so use an ID rather than a customer's name. The name of a deleted tenant is never used again.
func (t Tenants) Add(ctx context.Context, name string) error { return t.table().Add(ctx, name) }

// Suspend stops serving a tenant, and records the actor and the reason. Once it has returned, the tenant's commands,
// loads and reads fail with [eventstore.ErrTenantSuspended] in every process. Its queued work waits.
func (t Tenants) Suspend(ctx context.Context, name, actor, reason string) error {
	return t.table().Suspend(ctx, name, actor, reason)
}

// Resume serves a suspended tenant again.
func (t Tenants) Resume(ctx context.Context, name, actor, reason string) error {
	return t.table().Resume(ctx, name, actor, reason)
}

// All iterates over the tenants by name, including those that were deleted or have moved.
func (t Tenants) All(ctx context.Context) iter.Seq2[Tenant, error] { return t.table().All(ctx) }

// requireTenant is the middleware that refuses a command whose tenant the store does not serve.
func (a *App) requireTenant(next bus.Handler) bus.Handler {
	return func(ctx context.Context, c *bus.Command) (bus.Reply, error) {
		if _, err := (lazyStore{a}).Tenant(ctx); err != nil {
			return bus.Reply{}, err
		}
		return next(ctx, c)
	}
}

// tenancyMisfit is the error of a store whose data contradicts Config.Tenants.
type tenancyMisfit string

func (m tenancyMisfit) Error() string { return string(m) }

// checkTenancy returns an error unless the store agrees with Config.Tenants. With enable, it gives an empty store tenants.
func (a *App) checkTenancy(ctx context.Context, pool *pgxpool.Pool, enable bool) error {
	table := tenantsql.Table{DB: pool, Schema: a.cfg.Schema}
	enabled, guarded, err := table.Mode(ctx)
	switch {
	case err != nil:
		return fmt.Errorf("daybook: %w", err)
	case enabled && !a.cfg.Tenants:
		return tenancyMisfit("daybook: Config.Tenants is false, but the store has tenants: set it")
	case !a.cfg.Tenants || enabled && guarded:
		return nil
	case !enable:
		return errors.New("daybook: Config.Tenants is set, but the store does not check tenants yet: call App.Migrate first")
	}
	if enabled, err := tenantsql.Enable(ctx, pool, a.cfg.Schema); err != nil {
		return fmt.Errorf("daybook: turn tenants on: %w", err)
	} else if !enabled {
		return tenancyMisfit("daybook: Config.Tenants is set, but the store has events or messages without tenants: " +
			"migrate an empty store, and copy this one into a tenant of it with Tenants.Adopt")
	}
	return nil
}
