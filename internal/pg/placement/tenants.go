package placement

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/pg/tenantsql"
)

// Add places tenant on shard, and makes it active there. Repeating it completes an interrupted call. It does not need
// the directory if the tenant is already active on shard.
func (c *Cluster) Add(ctx context.Context, tenant, shard string) error {
	if err := c.Place(ctx, tenant, shard); err != nil {
		return err
	}
	state, err := c.Admit(ctx, shard, tenant, tenantsql.Change{From: []tenancy.State{tenancy.Unknown}, To: tenancy.Active})
	if err != nil {
		return err
	}
	return state.Refusal(tenant)
}

// Place reserves the name of a tenant for shard. It fails if another shard has it.
func (c *Cluster) Place(ctx context.Context, tenant, shard string) error {
	if err := tenancy.CheckName(tenant); err != nil {
		return err
	}
	// The shards are asked first, because a directory that was restored from a backup lacks the newest tenants.
	home, _, _ := c.Locate(ctx, tenant)
	if home == "" {
		p, err := c.change(ctx, shard, `
INSERT INTO {schema}.placements AS m (tenant, shard) VALUES ($1, $2) ON CONFLICT (tenant) DO UPDATE SET shard = m.shard`, tenant)
		if home = cmp.Or(p.Target, p.Shard); err != nil {
			return err
		}
	}
	if home != shard {
		return fmt.Errorf("tenant %q is placed on shard %q: add it there, or move it", tenant, home)
	}
	return nil
}

// Admit is [tenantsql.Table.Change] for a change that can add tenant to shard. The directory must name shard as the
// tenant's shard or target.
func (c *Cluster) Admit(ctx context.Context, shard, tenant string, change tenantsql.Change) (state tenancy.State, err error) {
	err = pgsql.Transact(ctx, c.Pools[shard], pgsql.MaintenanceTx(), func(tx pgx.Tx) (err error) {
		if _, err = tx.Exec(ctx, `SELECT set_config('daybook.placed', $1, true)`, tenant); err == nil {
			state, err = tenantsql.Table{DB: tx, Schema: c.Schema}.Change(ctx, tenant, change)
		}
		return err
	})
	return state, Blame(shard, pgsql.MarkOwn(err))
}

// Placement is the directory's entry for a tenant. Target is empty unless a move is unfinished.
type Placement struct {
	Shard, Target string
	Mover         int64 // the number of the latest call of BeginMove
}

// BeginMove records that tenant moves to shard, unless it is there. If a move to or from shard is unfinished, the caller
// takes it over.
func (c *Cluster) BeginMove(ctx context.Context, tenant, shard string) (Placement, error) {
	p, err := c.change(ctx, shard, `
UPDATE {schema}.placements m SET target = coalesce(m.target, nullif($2, m.shard)),
       mover = CASE WHEN $2 NOT IN (m.shard, m.target) THEN m.mover ELSE `+tenantsql.NextNumberSQL+` END WHERE m.tenant = $1`, tenant)
	if err == nil && shard != p.Shard && shard != p.Target {
		return p, fmt.Errorf("its move from shard %q to %q is unfinished: first move it to one of these", p.Shard, p.Target)
	} else if err != nil || p.Target != "" {
		return p, err
	}
	home, _, err := c.Locate(ctx, tenant)
	if err == nil && home != shard {
		err = fmt.Errorf("the directory is out of date, because shard %q has the tenant: first move it there", home)
	}
	return p, err
}

// EndMove records that the move p has ended with the tenant on shard, unless a later call has taken it over.
func (c *Cluster) EndMove(ctx context.Context, tenant string, p Placement, shard string) error {
	_, err := c.change(ctx, shard, `UPDATE {schema}.placements m SET shard = $2, target = NULL WHERE m.tenant = $1 AND m.mover = $3`, tenant, p.Mover)
	if errors.Is(err, eventstore.ErrUnknownTenant) {
		return tenantsql.ErrTakenOver
	}
	return err
}

// change runs a statement on the directory's row for tenant. Its parameters are tenant, shard and more.
func (c *Cluster) change(ctx context.Context, shard, sql, tenant string, more ...any) (p Placement, _ error) {
	directory, err := c.directory(ctx, shard)
	if err != nil {
		return p, err
	}
	err = pgsql.Transact(ctx, c.Pools[directory], pgsql.MaintenanceTx(), func(tx pgx.Tx) error {
		return tx.QueryRow(ctx, c.sql(sql+` RETURNING m.shard, coalesce(m.target, ''), m.mover`), append([]any{tenant, shard}, more...)...).Scan(&p.Shard, &p.Target, &p.Mover)
	})
	if errors.Is(err, pgx.ErrNoRows) {
		return p, tenancy.Unknown.Refusal(tenant)
	}
	return p, Blame(directory, pgsql.MarkOwn(err))
}
