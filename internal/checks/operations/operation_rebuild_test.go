package operations

import (
	"context"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

// rebuild replays every read model of the tenant's store.
var rebuild = operation{
	name: "rebuild",
	run: func(ctx context.Context, t *tenant) error {
		projections := t.shop().projections()
		all, err := projections.List(ctx)
		t.must(err)
		for _, p := range all {
			if p.Role == "active" {
				t.noteRefusal("refusal of "+p.Name, projections.Rebuild(ctx, p.Name), "an inline handler projection cannot replay the log")
			}
		}
		livetest.Eventually(t, "the rebuilds end", func() bool {
			for _, other := range t.tenants {
				if other.shard == t.shard && other.discardUnprintable(-1) {
					other.note("discard again", "needed", nil)
				}
			}
			return livetest.QueryValue[bool](t, t.shop().pool, "SELECT bool_and(role IN ('active', 'retired')) FROM daybook.projection_versions")
		}, func() string { return t.dueWork(t.shop()) })
		return nil
	},
}
