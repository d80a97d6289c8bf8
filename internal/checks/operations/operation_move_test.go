package operations

import (
	"cmp"
	"context"

	"github.com/daybook-go/daybook/internal/store/schema"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

// move takes the tenant to a new shard.
var move = operation{
	name:  "move",
	needs: withTenants,
	run: func(ctx context.Context, t *tenant) error {
		t.addShard("s2")
		return t.moveTo(ctx, "s2")
	},
}

func (t *tenant) moveTo(ctx context.Context, shard string) error {
	source := t.shop().pool
	// A move refuses to start the commands of a paused type.
	if chore, _ := t.chore(); livetest.QueryValue[bool](t, source, "SELECT EXISTS (SELECT FROM daybook.command_types WHERE type = $1 AND paused_at IS NOT NULL)", chore) {
		livetest.Exec(t, t.shops[shard].pool, "INSERT INTO daybook.command_types (type, paused_at) VALUES ($1, now()) ON CONFLICT (type) DO UPDATE SET paused_at = now()", chore)
	}
	rows := t.rows(source)
	checkRows := t.watchRows(schema.Move)
	if err := t.shards.Move(ctx, t.name, shard); err != nil {
		return err
	}
	checkRows()
	t.movedFrom = cmp.Or(t.movedFrom, t.shard)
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
