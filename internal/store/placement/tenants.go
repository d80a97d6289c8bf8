package placement

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
)

// Add places tenant on shard, and makes it active there. Repeating it completes an interrupted call. It does not need
// the directory if the tenant is already active on shard.
func (c *Cluster) Add(ctx context.Context, tenant, shard string) error {
	if err := c.Place(ctx, tenant, shard); err != nil {
		return err
	}
	return c.activate(ctx, tenant, shard)
}

// AddLost is [Cluster.Add], but also adds a tenant whose data a restore has lost. All shards must answer.
func (c *Cluster) AddLost(ctx context.Context, tenant, shard string) error {
	if err := tenancy.CheckName(tenant); err != nil {
		return err
	}
	survey := c.Survey(ctx, tenant)
	if survey.Silent != nil {
		return fmt.Errorf("tenant %q may be on a shard that does not answer: %w", tenant, survey.Silent)
	}
	all := survey.Copies[tenant]
	if slices.ContainsFunc(all, func(c Copy) bool { return c.State != tenancy.Left }) {
		return c.Add(ctx, tenant, shard)
	} else if all.On(shard).State == tenancy.Left {
		return fmt.Errorf("tenant %q has left shard %q: add it to the shard that has lost it", tenant, shard)
	}
	listed, _, err := c.reserve(ctx, tenant, shard)
	if err != nil {
		return err
	} else if listed != shard && all.On(listed).State != tenancy.Left {
		return placedElsewhere(tenant, listed)
	} else if err := c.Replace(ctx, tenant, listed, shard); err != nil {
		return err
	}
	// A concurrent call may have replaced the row first.
	if listed, _, err := c.reserve(ctx, tenant, shard); err != nil {
		return err
	} else if listed != shard {
		return placedElsewhere(tenant, listed)
	}
	return c.activate(ctx, tenant, shard)
}

func (c *Cluster) activate(ctx context.Context, tenant, shard string) error {
	state, err := c.Admit(ctx, shard, tenant, tenantsql.Change{From: []tenancy.State{tenancy.Unknown}, To: tenancy.Active})
	if err != nil {
		return err
	}
	return state.Refusal(tenant)
}

// Place reserves the name of a tenant for shard. It fails if another shard has the tenant, or has had it.
func (c *Cluster) Place(ctx context.Context, tenant, shard string) error {
	if err := tenancy.CheckName(tenant); err != nil {
		return err
	}
	// The shards are asked first, because a directory that was restored from a backup lacks the newest tenants.
	home, _, _ := c.Locate(ctx, tenant)
	if home == "" {
		var err error
		if home, err = c.reserveUnserved(ctx, tenant, shard); err != nil {
			return err
		}
	}
	if home != shard {
		return placedElsewhere(tenant, home)
	}
	return nil
}

func placedElsewhere(tenant, home string) error {
	return fmt.Errorf("tenant %q is placed on shard %q: add it there, or move it", tenant, home)
}

// ErrLost marks the refusal to add a tenant that has had data.
var ErrLost = errors.New("adding it would hide the loss of its history")

// reserveUnserved is [Cluster.reserve] for a tenant that no shard serves. It keeps shard from starting an empty copy of a
// tenant that exists, or has existed, elsewhere.
func (c *Cluster) reserveUnserved(ctx context.Context, tenant, shard string) (home string, _ error) {
	all, _, silent := c.find(ctx, tenant)
	isNew := all.On(shard).State == tenancy.Unknown
	lost := func(sign string) error {
		if silent != nil {
			return fmt.Errorf("tenant %q %s, and was not found: %w", tenant, sign, silent)
		}
		return fmt.Errorf("tenant %q %s, and no shard has it now; %w: restore a backup that has it, or start it empty with `%s`",
			tenant, sign, ErrLost, safetext.Command("daybook --shard %s tenant add %s --force", shard, tenant))
	}
	if isNew && len(all) > 0 {
		if i := slices.IndexFunc(all, func(c Copy) bool { return c.State != tenancy.Left }); i >= 0 {
			return all[i].Shard, nil
		}
		return "", lost(fmt.Sprintf("has left shard %q", all.LastLeft().Shard))
	}
	home, hadMove, err := c.reserve(ctx, tenant, shard)
	if err == nil && isNew && hadMove && home == shard {
		return "", lost("has a move in the directory")
	}
	return home, err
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

// reserve lists tenant in the directory unless it is there, and returns its shard, or the target of its move. It also
// reports whether a move of the tenant was ever requested.
func (c *Cluster) reserve(ctx context.Context, tenant, shard string) (home string, hadMove bool, _ error) {
	directory, err := c.directory(ctx, shard)
	if err != nil {
		return "", false, err
	}
	err = pgsql.Transact(ctx, c.Pools[directory], pgsql.MaintenanceTx(), func(tx pgx.Tx) error {
		return tx.QueryRow(ctx, c.sql(`
INSERT INTO {schema}.placements AS m (tenant, shard) VALUES ($1, $2) ON CONFLICT (tenant) DO UPDATE SET shard = m.shard
RETURNING coalesce(m.target, m.shard), m.mover > 0`), tenant, shard).Scan(&home, &hadMove)
	})
	return home, hadMove, Blame(directory, pgsql.MarkOwn(err))
}
