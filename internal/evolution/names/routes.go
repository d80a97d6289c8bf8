package names

import (
	"context"
	"maps"
	"slices"

	"github.com/daybook-go/daybook/eventstore"
)

// RecordedRoutes returns the routes of the releases that started last. It omits a topic that its own program has given up,
// and one that [Checker.Renames] reports. It writes nothing.
func (c Checker) RecordedRoutes(ctx context.Context) (routes []eventstore.Route, _ error) {
	before := ledger{}
	if _, err := c.Shapes.Load(ctx, ledgerScope, &before); err != nil {
		return nil, err
	}
	for _, key := range slices.Sorted(maps.Keys(before)) {
		n, e := nameOf(key), before[key]
		if n.Kind != Topic || e.Application == 0 || e.Dropped {
			continue
		}
		if !slices.ContainsFunc(c.Claims, func(claim Claim) bool { return claim.Name == n }) {
			state, _, err := c.compare(ctx)
			if err != nil {
				return nil, err
			} else if slices.Contains(state.renamed(), state.names[n]) {
				continue
			}
		}
		r, err := c.Shapes.ReaderOf(ctx, key)
		if err != nil {
			return nil, err
		} else if r.Name != "" {
			routes = append(routes, eventstore.Route{Topic: n.Name, Categories: r.Categories, Types: r.Types, Patterns: r.Patterns})
		}
	}
	return routes, nil
}
