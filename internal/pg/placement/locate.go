package placement

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/pg/outage"
)

// grace is how long a search waits for the other shards once one has the tenant.
const grace = time.Second

var errSilent = outage.Mark(errors.New("its database does not answer"))

// holds reports whether the shard has the tenant and is not handing it over.
func (a answer) holds() bool {
	return !slices.Contains([]tenancy.State{tenancy.Unknown, tenancy.Leaving, tenancy.Arriving, tenancy.Left}, tenancy.State(a.state))
}

// Locate asks all shards at once, and returns the one that holds tenant, with the tenant's state there. During a move,
// that is the source until the target serves the tenant. If a restore has brought back an older copy, the newer one counts.
func (c *Cluster) Locate(ctx context.Context, tenant string) (shard string, _ tenancy.State, _ error) {
	if tenant == "" {
		return "", "", tenancy.ErrMissing
	} else if err := tenancy.CheckName(tenant); err != nil {
		return "", "", fmt.Errorf("%w: %w", eventstore.ErrUnknownTenant, err)
	}
	answers, err := c.askAll(ctx, tenant)
	var placed string
	var moving bool
	for _, a := range answers {
		state := tenancy.State(a.state)
		if a.holds() {
			return a.name, state, nil
		} else if state == tenancy.Leaving {
			shard = a.name
		}
		placed, moving = placed+a.placed, moving || state != tenancy.Unknown
	}
	switch {
	case shard != "":
		return shard, tenancy.Leaving, nil
	case err != nil:
		return "", "", fmt.Errorf("find tenant %q: %w", tenant, err)
	case placed != "" && c.Pools[placed] == nil:
		return "", "", outage.Mark(fmt.Errorf("tenant %q is on shard %q, which is not one of %q: add its database", tenant, placed, c.Names()))
	case moving:
		return "", "", tenancy.Left.Refusal(tenant)
	}
	return "", "", tenancy.Unknown.Refusal(tenant)
}

// Outdated returns the shards that answer and hold an older copy of tenant than home does.
func (c *Cluster) Outdated(ctx context.Context, tenant, home string) (shards []string) {
	answers, _ := c.askAll(ctx, tenant)
	answers = slices.DeleteFunc(answers, func(a answer) bool { return !a.holds() })
	for _, a := range answers {
		if answers[0].name == home && a.copied < answers[0].copied {
			shards = append(shards, a.name)
		}
	}
	return shards
}

// askAll returns the answers of the shards, newest copy first, and the errors of the others. Once a shard holds the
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
	slices.SortFunc(answers, func(a, b answer) int { return cmp.Or(cmp.Compare(b.copied, a.copied), cmp.Compare(a.name, b.name)) })
	return answers, err
}

func (c *Cluster) markSlow(shards iter.Seq[string]) {
	for shard := range shards {
		c.slow.Store(shard, true)
	}
}
