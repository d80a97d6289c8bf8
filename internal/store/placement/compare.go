package placement

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
)

// comparePage is the number of tenants that one statement of [Cluster.Compare] reads or changes.
const comparePage = 1000

// Table returns the tenants of a shard.
func (c *Cluster) Table(shard string) tenantsql.Table {
	return tenantsql.Table{DB: c.Pools[shard], Schema: c.Schema}
}

// list returns the names of tenants that a query of package tenantsql selects on shard.
func (c *Cluster) list(ctx context.Context, shard, sql string) (tenants []string, _ error) {
	err := c.scanRow(ctx, shard, `SELECT ARRAY(`+sql+`)`, nil, &tenants)
	return tenants, Blame(shard, err)
}

// Survey is what the shards have for some tenants.
type Survey struct {
	Copies map[string]Copies
	// Silent names the shards whose rows are missing, and is nil if all have answered.
	Silent error
}

// Survey asks all shards for tenants.
func (c *Cluster) Survey(ctx context.Context, tenants ...string) Survey {
	var mu sync.Mutex
	var fresh []string
	s := Survey{Copies: map[string]Copies{}}
	s.Silent = c.Each(func(shard string) error {
		a, err := c.askFor(ctx, shard, tenants)
		mu.Lock()
		defer mu.Unlock()
		if errors.Is(err, ErrNotJoined) {
			fresh = append(fresh, shard)
			return nil
		} else if err != nil {
			return err
		} else if !a.settled {
			return Blame(shard, errUnsettled)
		}
		for _, found := range a.copies {
			s.Copies[found.Tenant] = append(s.Copies[found.Tenant], Copy{found, shard})
		}
		return nil
	})
	for _, copies := range s.Copies {
		slices.SortFunc(copies, func(a, b Copy) int { return strings.Compare(a.Shard, b.Shard) })
	}
	if s.Silent == nil {
		s.Silent = c.requireMembers(ctx, fresh)
	}
	return s
}

var errUnsettled = errors.New("its database was restored or copied: run `daybook epoch new` or `daybook epoch keep` for it")

// requireMembers returns an error if the directory lists a shard that c lacks, or one whose store has no label.
func (c *Cluster) requireMembers(ctx context.Context, unlabelled []string) error {
	first := c.seen.Load()
	if first == nil {
		return ErrNotJoined
	}
	members, err := c.members(ctx, first.directory)
	for _, name := range slices.Sorted(maps.Keys(members)) {
		if c.Pools[name] == nil {
			return fmt.Errorf("shard %q is not one of %q: add its database", name, c.Names())
		} else if slices.Contains(unlabelled, name) {
			return Blame(name, errReplaced)
		}
	}
	return err
}

// Compare fences the older copies of tenants. If all shards answer, it also releases the held copies that are the newest.
// Otherwise silent names the shards that it waits for. Any number of processes can call it at once.
func (c *Cluster) Compare(ctx context.Context, tenants ...string) (silent, err error) {
	for page := range slices.Chunk(tenants, comparePage) {
		s := c.Survey(ctx, page...)
		released := map[string][]tenantsql.Copy{}
		for tenant, all := range s.Copies {
			err = errors.Join(err, c.fenceOlder(ctx, tenant, all, s.Silent == nil))
			switch {
			case s.Silent != nil:
			case slices.ContainsFunc(all, func(c Copy) bool { return c.State == tenancy.Arriving }):
				err = errors.Join(err, c.compareMoving(ctx, tenant, all))
			default:
				if newest, _ := all.Newest(); newest.Fence == tenantsql.Held {
					released[newest.Shard] = append(released[newest.Shard], newest.Copy)
				}
			}
		}
		for shard, copies := range released {
			err = errors.Join(err, c.setFence(ctx, shard, tenantsql.Unfenced, copies...))
		}
		if s.Silent != nil {
			silent = s.Silent
		}
	}
	return silent, err
}

// fenceOlder fences the copies that are older than another in all. Unless all shards have answered, it also holds a copy
// that is older than one which c has seen before, and marks it in all.
func (c *Cluster) fenceOlder(ctx context.Context, tenant string, all Copies, allAnswered bool) (err error) {
	for _, older := range all.unsettled() {
		err = errors.Join(err, c.setFence(ctx, older.Shard, tenantsql.Outdated, older.Copy))
	}
	newest, found := all.Newest()
	if found && !c.known.admit(tenant, newest.Copied, allAnswered) && newest.Fence == tenantsql.Unfenced {
		all[slices.Index(all, newest)].Fence = tenantsql.Held
		err = errors.Join(err, c.setFence(ctx, newest.Shard, tenantsql.Held, newest.Copy))
	}
	return err
}

// compareMoving is the part of Compare for a tenant that is arriving on a shard. All shards have answered.
func (c *Cluster) compareMoving(ctx context.Context, tenant string, all Copies) error {
	if !slices.ContainsFunc(all, func(c Copy) bool { return c.Fence == tenantsql.Held || c.Fence == tenantsql.Unfenced && all.Partial(c) }) {
		return nil
	}
	// The shards answer at different times. Only equal answers show a state that a running move has really had.
	if again := c.Survey(ctx, tenant); again.Silent != nil || !slices.Equal(again.Copies[tenant], all) {
		return nil
	}
	newest, _ := all.Newest()
	for _, target := range all {
		if target.State != tenancy.Arriving || target == newest || slices.Contains(all.Older(), target) {
			continue
		}
		fence := tenantsql.Unfenced
		if all.Partial(target) {
			fence = tenantsql.Held
		} else if newest.Fence == tenantsql.Held {
			// A move continues after the events that the target has, so the source must not have lost any of them.
			lack, err := c.Table(newest.Shard).Lacks(ctx, c.Pools[target.Shard], tenant, true)
			if err != nil {
				return err
			} else if lack.Count > 0 {
				fence = tenantsql.Outdated
			}
		}
		if fence != target.Fence && target.Fence != tenantsql.Outdated {
			if n, err := c.Table(target.Shard).SetFence(ctx, fence, target.Copy); err != nil || n == 0 {
				return Blame(target.Shard, err)
			}
		}
	}
	switch {
	case newest.Fence != tenantsql.Held:
		return nil
	case newest.State == tenancy.Arriving:
		if moving, err := c.isMoving(ctx, tenant); err != nil {
			return err
		} else if !moving { // no call would open the copy
			_, err := c.Table(newest.Shard).Serve(ctx, newest.Copy)
			return Blame(newest.Shard, err)
		}
	}
	return c.setFence(ctx, newest.Shard, tenantsql.Unfenced, newest.Copy)
}

// setFence outlasts ctx, so that requests with a short deadline cannot keep a copy from being fenced.
func (c *Cluster) setFence(ctx context.Context, shard string, fence tenantsql.Fence, copies ...tenantsql.Copy) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), Timeout)
	defer cancel()
	_, err := c.Table(shard).SetFence(ctx, fence, copies...)
	return Blame(shard, err)
}

// maxKnown limits the number of moved tenants that a process remembers.
const maxKnown = 1 << 17

// knownMoves has the number of the latest move that a process has seen for each tenant. The zero value is ready.
type knownMoves struct {
	mu     sync.Mutex
	copied map[string]int64
}

// admit records the number of a tenant's copy. It reports false for a lower number than before, unless certain is set.
func (k *knownMoves) admit(tenant string, copied int64, certain bool) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	if copied < k.copied[tenant] && !certain {
		return false
	}
	delete(k.copied, tenant)
	if copied == 0 {
		return true
	} else if k.copied == nil {
		k.copied = map[string]int64{}
	}
	for other := range k.copied {
		if len(k.copied) < maxKnown {
			break
		}
		delete(k.copied, other)
	}
	k.copied[strings.Clone(tenant)] = copied
	return true
}

func (k *knownMoves) tenants() []string {
	k.mu.Lock()
	defer k.mu.Unlock()
	return slices.Collect(maps.Keys(k.copied))
}
