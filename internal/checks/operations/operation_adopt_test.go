package operations

import (
	"context"

	"github.com/daybook-go/daybook/internal/store/schema"
)

// unfinishedWork is what an adoption names when it refuses a store.
var unfinishedWork = []string{"has a dead letter", "has failed: retry or dismiss it", "has the unfinished instance", "queued commands: 3"}

// adopt turns a store without tenants into a tenant of a new shard.
var adopt = operation{
	name:      "adopt",
	needs:     withoutTenants,
	obstacles: unfinishedWork,
	run: func(ctx context.Context, t *tenant) error {
		if t.successor == nil {
			t.successor = t.deploy(databases{"s1": newDatabase(t.T)}, newBroker(t.outside))
		}
		rows := t.rows(t.shop().pool)
		if err := t.successor.shops["s1"].Tenants().Adopt(ctx, t.name, t.shop().App); err != nil {
			return err
		}
		t.stop()
		t.world.deployment = t.successor
		t.shard = "s1"
		t.wantArrived(schema.Adoption, rows)
		t.replaceLake("adopt")
		return nil
	},
}
