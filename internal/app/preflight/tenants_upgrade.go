package preflight

import (
	"context"
	"fmt"
	"slices"

	"github.com/daybook-go/daybook/internal/projection/projector"
	"github.com/daybook-go/daybook/internal/projection/versions"
)

// sqlConverted is the entry of Config.Accept with which a program says that its reads name their tenant.
const sqlConverted = "tenant-sql-converted"

// checkTenantSQL refuses the handlers that cannot be confined to one tenant. Migrate cannot see the other SQL of a program,
// so it upgrades a store with tenants from a release before 1.0 only if the program says that this SQL is converted.
func checkTenantSQL(ctx context.Context, in input, _ *outcome) error {
	if !in.Tenants {
		return nil
	}
	upgrades, affected, err := versions.ReadTenantUpgrade(ctx, in.Pool, in.Schema, in.Program.ProjectionNames())
	if err != nil {
		return fmt.Errorf("look for read models of earlier releases: %w", err)
	}
	var open several
	for _, p := range in.Program.Projections() {
		if err := projector.CheckTenants(ctx, in.Pool, p, upgrades); err != nil {
			open = append(open, err)
		}
	}
	if upgrades && !slices.Contains(in.Accept, sqlConverted) {
		question := "before release 1.0, reads without a tenant saw all tenants, and now they fail: send the program's own SQL on read models through App.SQL, " +
			"and pass daybook.AllTenants(ctx) to it and to ReadAll where all are meant"
		for _, place := range affected {
			question += "; " + place
		}
		open = append(open, fmt.Errorf("%s; then add %q to Config.Accept for this upgrade", question, sqlConverted))
	}
	return open.orNil()
}
