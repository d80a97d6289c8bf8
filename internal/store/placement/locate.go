package placement

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/base/outage"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
)

// grace is how long a search waits for the other shards once one has the tenant.
const grace = time.Second

// silentGrace is how long a search waits for a shard that is [Cluster.Silent]. Otherwise each message for its tenants would
// hold up a worker of another shard for Timeout.
const silentGrace = 100 * time.Millisecond

var errSilent = outage.Mark(errors.New("its database does not answer"))

// holds reports whether the shard has the tenant and is not handing it over.
func (a answer) holds() bool {
	return !slices.Contains([]tenancy.State{tenancy.Unknown, tenancy.Leaving, tenancy.Arriving, tenancy.Left}, tenancy.State(a.state)) &&
		a.settled && a.copies[0].Fence == tenantsql.Unfenced
}

// ErrFenced means that the only copies of a tenant which could be found may be older ones.
var ErrFenced = outage.Mark(errors.New("a restore may have brought back an older copy of the tenant: see `daybook status`"))

// Locate asks all shards at once, and returns the one that holds tenant, with the tenant's state there. During a move,
// that is the source until the target serves the tenant.
//
// It fences an older copy that a restore has brought back, and releases a held copy that is the newest.
func (c *Cluster) Locate(ctx context.Context, tenant string) (shard string, _ tenancy.State, _ error) {
	if tenant == "" {
		return "", "", tenancy.ErrMissing
	} else if err := tenancy.CheckName(tenant); err != nil {
		return "", "", fmt.Errorf("%w: %w", eventstore.ErrUnknownTenant, err)
	}
	all, placed, err := c.find(ctx, tenant)
	if newest, _ := all.Newest(); newest.Fence == tenantsql.Held && !errors.Is(err, outage.ErrUnavailable) && ctx.Err() == nil {
		if silent, failed := c.Compare(ctx, tenant); silent != nil || failed != nil {
			err = errors.Join(silent, failed)
		} else {
			all, placed, err = c.find(ctx, tenant)
		}
	}
	switch newest, found := all.Newest(); {
	case found && newest.Fence == tenantsql.Unfenced && newest.State != tenancy.Arriving:
		return newest.Shard, newest.State, nil
	case found && newest.Fence == tenantsql.Unfenced:
		return "", "", tenancy.Arriving.Refusal(tenant)
	case slices.ContainsFunc(all, func(c Copy) bool { return c.Fence != tenantsql.Unfenced }):
		return "", "", fmt.Errorf("find tenant %q: %w", tenant, errors.Join(ErrFenced, err))
	case err != nil:
		return "", "", fmt.Errorf("find tenant %q: %w", tenant, err)
	case placed != "" && c.Pools[placed] == nil:
		return "", "", outage.Mark(fmt.Errorf("tenant %q is on shard %q, which is not one of %q: add its database", tenant, placed, c.Names()))
	case len(all) > 0:
		return "", "", tenancy.Left.Refusal(tenant)
	}
	return "", "", tenancy.Unknown.Refusal(tenant)
}

// find returns the copies of tenant after fencing the older ones, the shard that the directory names, and the errors of
// the shards that have not answered.
func (c *Cluster) find(ctx context.Context, tenant string) (all Copies, placed string, _ error) {
	answers, err := c.askAll(ctx, tenant)
	settled := 0
	for _, a := range answers {
		placed += a.placed
		if !a.settled {
			err = errors.Join(err, Blame(a.name, outage.Mark(errUnsettled)))
			continue
		}
		settled++
		for _, found := range a.copies {
			all = append(all, Copy{found, a.name})
		}
	}
	// The newest copy is served even if an older one cannot be fenced. A Watcher tries again, and reports the error.
	_ = c.fenceOlder(ctx, tenant, all, settled == len(c.Pools))
	return all, placed, err
}

// Outdated returns the shards that answer and have an older copy of tenant.
func (c *Cluster) Outdated(ctx context.Context, tenant string) (shards []string) {
	all, _, _ := c.find(ctx, tenant)
	for _, older := range all.Older() {
		shards = append(shards, older.Shard)
	}
	return shards
}

// askAll returns the answers of the shards, and the errors of the others. Once a shard holds the
// tenant, it waits no longer than grace, and not at all for a shard that was too slow before.
func (c *Cluster) askAll(ctx context.Context, tenant string) (answers []answer, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type result struct {
		answer
		shard string
		err   error
	}
	results, pending := make(chan result, len(c.Pools)), maps.Clone(c.Pools)
	for shard := range c.Pools {
		go func() {
			a, err := c.ask(ctx, shard, tenant)
			results <- result{a, shard, err}
		}()
	}
	impatience := time.After(silentGrace)
	for deadline := (<-chan time.Time)(nil); len(pending) > 0; {
		select {
		case r := <-results:
			if delete(pending, r.shard); r.err != nil {
				err = errors.Join(err, r.err)
			} else if answers = append(answers, r.answer); r.holds() && deadline == nil {
				deadline = time.After(grace)
				for shard := range c.slow.Range {
					delete(pending, shard.(string))
				}
			}
		case <-impatience:
			for shard := range pending {
				if c.Silent(shard) {
					delete(pending, shard)
					err = errors.Join(err, Blame(shard, errSilent))
				}
			}
		case <-deadline:
			c.markSlow(maps.Keys(pending))
			clear(pending)
		case <-ctx.Done():
			if deadline != nil { // otherwise requests with a short deadline would fail for as long as a shard hangs
				c.markSlow(maps.Keys(pending))
			}
			return nil, fmt.Errorf("a shard has not answered: %w", ctx.Err())
		}
	}
	return answers, err
}

func (c *Cluster) markSlow(shards iter.Seq[string]) {
	for shard := range shards {
		c.slow.Store(shard, true)
	}
}
