package preflight

import (
	"context"
	"slices"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/store/development"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/store/schema"
)

// BeforeUpgrade refuses a release that needs a change of its code, before the store's schema is upgraded. Afterwards the
// previous release could not start while that change is made. A check that the older schema cannot answer refuses nothing
// here, because all checks run again after the upgrade.
func (c *Checker) BeforeUpgrade(ctx context.Context, pool *pgxpool.Pool) error {
	version, err := pgstore.SchemaVersion(ctx, pool, c.release.Schema)
	if err != nil || version == 0 || version >= schema.Version {
		return nil // the migration explains a database that it cannot read
	}
	if inDevelopment, err := development.IsMarked(ctx, pool); err != nil || inDevelopment { // it follows the edit instead
		return err
	}
	in := c.input(Target{Pool: pool})
	_, refusals := c.allRefusals(ctx, in, beforeUpgrade)
	j, _ := c.judge(ctx, in, beforeUpgrade)
	return ListMistakes(append(slices.DeleteFunc(refusals, isFailure), j.refusals...)...)
}
