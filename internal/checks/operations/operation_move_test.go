package operations

import (
	"context"

	"github.com/daybook-go/daybook/internal/pg/schema"
)

// unfinishedWork is what a move or an adoption names when it refuses a tenant.
var unfinishedWork = []string{"has a dead letter", "has failed: retry or dismiss it", "has the unfinished instance", "queued commands: 1", "queued commands: 3"}

// move takes the tenant to a new shard.
var move = operation{
	name:      "move",
	needs:     withTenants,
	obstacles: unfinishedWork,
	run: func(ctx context.Context, t *tenant) error {
		t.addShard("s2")
		return t.moveTo(ctx, "s2")
	},
}

func (t *tenant) moveTo(ctx context.Context, shard string) error {
	source := t.shop().pool
	rows := t.rows(source)
	checkRows := t.watchRows(schema.Move)
	if err := t.shards.Move(ctx, t.name, shard); err != nil {
		return err
	}
	checkRows()
	t.shard = shard
	t.wantGone(source, schema.Move)
	t.wantArrived(schema.Move, rows)
	return nil
}

// addShard deploys the shop again with one more shard, unless it has that shard.
func (w *world) addShard(name string) {
	pools := w.databases()
	if pools[name] == nil {
		pools[name] = newDatabase(w.T)
		w.stop()
		w.deployment = w.deploy(pools, w.broker)
		w.catchUp()
	}
}
