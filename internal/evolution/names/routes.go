package names

import (
	"context"
	"maps"
	"slices"

	"github.com/daybook-go/daybook/eventstore"
)

// OtherRoutes returns the recorded routes of the topics that this release does not register, and of those that only other
// programs have registered so far. It omits a topic that its own program has given up, and one that [Checker.Renames]
// reports. It writes nothing.
func (c Checker) OtherRoutes(ctx context.Context) (routes []eventstore.Route, _ error) {
	before := ledger{}
	if _, err := c.Shapes.Load(ctx, ledgerScope, &before); err != nil {
		return nil, err
	}
	var topics []Name
	for _, key := range slices.Sorted(maps.Keys(before)) {
		n, e := nameOf(key), before[key]
		claimed := slices.ContainsFunc(c.Claims, func(claim Claim) bool { return claim.Name == n })
		if n.Kind == Topic && e.Application > 0 && !e.Dropped && (!claimed || e.isForeignTo(c.Program)) {
			topics = append(topics, n)
		}
	}
	if len(topics) == 0 {
		return nil, nil
	}
	state, _, err := c.compare(ctx)
	if err != nil {
		return nil, err
	}
	for _, n := range topics {
		if slices.Contains(state.renamed(), state.names[n]) {
			continue
		}
		r, err := c.Shapes.ReaderOf(ctx, n.key())
		if err != nil {
			return nil, err
		}
		routes = append(routes, eventstore.Route{Topic: n.Name, Categories: r.Categories, Types: r.Types, Patterns: r.Patterns})
	}
	return routes, nil
}
