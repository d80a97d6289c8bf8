package preflight

import (
	"context"
	"errors"
	"fmt"

	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
)

// tenancyMisfit is the error of a store whose data contradicts Config.Tenants.
type tenancyMisfit string

func (m tenancyMisfit) Error() string { return string(m) }

// checkTenancy refuses a start unless the store agrees with Config.Tenants.
func checkTenancy(ctx context.Context, in input, _ *outcome) error {
	return compareTenancy(ctx, in, false)
}

// settleTenancy is checkTenancy for Migrate. It turns tenants on, because only that attempt proves that the store is empty.
func settleTenancy(ctx context.Context, in input, _ *outcome) error {
	err := compareTenancy(ctx, in, true)
	if _, misfit := errors.AsType[tenancyMisfit](err); misfit && in.Development {
		return offerReset(ctx, in, err)
	}
	return err
}

// compareTenancy returns an error unless the store agrees with Config.Tenants. With enable, it gives an empty store tenants.
func compareTenancy(ctx context.Context, in input, enable bool) error {
	table := tenantsql.Table{DB: in.Pool, Schema: in.Schema}
	enabled, guarded, err := table.Mode(ctx)
	switch {
	case err != nil:
		return fmt.Errorf("daybook: %w", err)
	case enabled && !in.Tenants:
		return tenancyMisfit("daybook: Config.Tenants is false, but the store has tenants: set it")
	case !in.Tenants || enabled && guarded:
		return nil
	case !enable:
		return errors.New("daybook: Config.Tenants is set, but the store does not check tenants yet: call App.Migrate first")
	}
	if enabled, err := tenantsql.Enable(ctx, in.Pool, in.Schema); err != nil {
		return fmt.Errorf("daybook: turn tenants on: %w", err)
	} else if !enabled {
		return tenancyMisfit("daybook: Config.Tenants is set, but the store has events or messages without tenants: " +
			"migrate an empty store, and copy this one into a tenant of it with Tenants.Adopt")
	}
	return nil
}

// rehearseTenancy is checkTenancy for a store in which Migrate has yet to turn tenants on.
func rehearseTenancy(ctx context.Context, in input, _ *outcome) error {
	if !in.Tenants {
		return compareTenancy(ctx, in, false)
	}
	end, err := eventlog.Reader{DB: in.Pool, Schema: in.Schema}.End(ctx)
	if err != nil || in.hasTenants || end == 0 {
		return err
	}
	return errors.New("daybook: Config.Tenants is set, but the store has events or messages without tenants: see Tenants.Adopt")
}
