package placement

import (
	"context"
	"errors"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
)

// Replace makes the directory name home, if it still places tenant on a shard that had an older copy. It leaves an
// unfinished move to the call that continues it.
func (c *Cluster) Replace(ctx context.Context, tenant, older, home string) error {
	directory, err := c.directory(ctx, home)
	if err != nil {
		return err
	}
	_, err = pgsql.Maintenance(c.Pools[directory]).Exec(ctx, c.sql(`
UPDATE {schema}.placements m SET shard = $3 WHERE m.tenant = $1 AND m.shard = $2 AND m.target IS NULL`), tenant, older, home)
	return Blame(directory, pgsql.MarkOwn(err))
}

// isMoving reports whether the directory has an unfinished move of tenant. Another method must have reached a shard before.
func (c *Cluster) isMoving(ctx context.Context, tenant string) (moving bool, _ error) {
	directory, _ := c.Directory()
	err := c.scanRow(ctx, directory, `SELECT EXISTS (SELECT FROM {schema}.placements p WHERE p.tenant = $1 AND p.target IS NOT NULL)`, []any{tenant}, &moving)
	return moving, Blame(directory, err)
}

// correctSource makes the directory name the shard from which a requested move has to start. A restored directory lacks
// the tenants and the moves since its backup.
func (c *Cluster) correctSource(ctx context.Context, directory string, r Request) error {
	var listed string
	var moving bool
	var number int64
	err := c.scanRow(ctx, directory, `SELECT m.shard, m.target IS NOT NULL, m.mover FROM {schema}.placements m WHERE m.tenant = $1`, []any{r.Tenant}, &listed, &moving, &number)
	if err != nil && !errors.Is(err, pgx.ErrNoRows) {
		return Blame(directory, err)
	} else if moving || listed != "" && !c.lacks(ctx, listed, r.Tenant) {
		return nil
	}
	survey := c.Survey(ctx, r.Tenant)
	all := survey.Copies[r.Tenant]
	source, found := all.Newest()
	if !found || survey.Silent != nil {
		return survey.Silent
	}
	// The forgotten move may not have opened its target, or emptied its source. Repeating it does both.
	if left := all.LastLeft(); left.Copied > 0 && left.Copied == source.Copied && (source.Shard == r.To || source.State == tenancy.Arriving) {
		source = left
	}
	if _, err := c.directory(ctx, source.Shard); err != nil {
		return err
	}
	_, err = pgsql.Maintenance(c.Pools[directory]).Exec(ctx, c.sql(`
INSERT INTO {schema}.placements AS m (tenant, shard) VALUES ($1, $2)
    ON CONFLICT (tenant) DO UPDATE SET shard = $2 WHERE m.target IS NULL AND m.mover = $3`), r.Tenant, source.Shard, number)
	return Blame(directory, pgsql.MarkOwn(err))
}

// lacks reports whether shard answers, and has no copy of tenant.
func (c *Cluster) lacks(ctx context.Context, shard, tenant string) bool {
	a, err := c.ask(ctx, shard, tenant)
	return err == nil && (len(a.copies) == 0 || a.copies[0].State == tenancy.Left)
}

// relist adds the tenants of shard that a restore has removed from the directory, so that no other shard can take their
// names while it is down.
func (c *Cluster) relist(ctx context.Context, shard string) error {
	directory, err := c.directory(ctx, shard)
	if err != nil {
		return err
	}
	tenants, err := c.list(ctx, shard, tenantsql.ExceptSQL(tenancy.Leaving, tenancy.Arriving, tenancy.Left))
	if err != nil {
		return err
	}
	for page := range slices.Chunk(tenants, comparePage) {
		err := c.query(ctx, directory, func(ctx context.Context, db pgsql.DB) error {
			_, err := pgsql.ReadCommitted(db).Exec(ctx, c.sql(`
INSERT INTO {schema}.placements (tenant, shard)
SELECT t.name, $2 FROM unnest($1::text[]) t(name)
 WHERE NOT EXISTS (SELECT FROM {schema}.placements m WHERE m.tenant = t.name) ORDER BY t.name ON CONFLICT DO NOTHING`), page, shard)
			return err
		})
		if err != nil {
			return Blame(directory, err)
		}
	}
	return nil
}
