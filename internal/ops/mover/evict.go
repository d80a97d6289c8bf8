package mover

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/store/placement"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
)

// ErrKept marks the error of an [Evict] that would have lost data.
var ErrKept = errors.New("nothing was removed")

// Evict takes an older copy of a tenant, which a restore has brought back on shard, to the state left. The caller removes
// its data afterwards. Unless discard is set, Evict refuses a copy with writes that the newest copy lacks.
func Evict(ctx context.Context, c *placement.Cluster, tenant, shard string, discard bool) error {
	if _, err := c.Compare(ctx, tenant); err != nil {
		return err
	}
	survey := c.Survey(ctx, tenant)
	all := survey.Copies[tenant]
	older := all.On(shard)
	newest, _ := all.Newest()
	if older.State == tenancy.Left {
		return nil
	} else if older.Fence != tenantsql.Outdated || !slices.Contains(all.Older(), older) {
		return errors.Join(fmt.Errorf("no shard has shown a newer copy of tenant %q than shard %q; %w", tenant, shard, ErrKept), survey.Silent)
	}
	if err := c.Table(shard).Settle(ctx); err != nil {
		return err
	}
	if !discard && newest.State != tenancy.Deleting && newest.State != tenancy.Deleted {
		if err := requireWrites(ctx, c, older, newest); err != nil {
			return err
		}
	}
	if changed, err := c.Table(shard).Abandon(ctx, older.Copy); err != nil {
		return err
	} else if !changed && c.Survey(ctx, tenant).Copies[tenant].On(shard).State != tenancy.Left {
		return fmt.Errorf("the copy has changed meanwhile: try again; %w", ErrKept)
	}
	return c.Replace(ctx, tenant, shard, newest.Shard)
}

// requireWrites returns an error unless newest has all writes of older.
func requireWrites(ctx context.Context, c *placement.Cluster, older, newest placement.Copy) error {
	lack, err := c.Table(newest.Shard).Lacks(ctx, c.Pools[older.Shard], older.Tenant, false)
	if err != nil || lack.Count == 0 {
		return err
	}
	writes := strings.Join(lack.Examples, ", ")
	if more := lack.Count - len(lack.Examples); more > 0 {
		writes += fmt.Sprintf(" and %d more", more)
	}
	return fmt.Errorf("it has writes that shard %q lacks (%s): save them with `%s`, repeat them through the application, and then run `%s`; %w", newest.Shard, writes,
		safetext.Command("daybook --shard %s tenant export %s FILE", older.Shard, older.Tenant),
		safetext.Command("daybook --shard %s tenant evict %s --discard-writes", older.Shard, older.Tenant), ErrKept)
}
