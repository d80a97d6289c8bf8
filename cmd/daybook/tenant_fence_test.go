package main

import (
	"testing"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// The statements give west a copy of acme that a move has made, and that lacks the events on east.
func TestReleaseAndEvictAfterARestore(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	east := newTransferStore(t)
	west := newTransferStore(t)
	shards, all := joinShards(t, east, west)
	for _, tenant := range []string{"acme", "bolt"} {
		livetest.Check(t, shards.Add(t.Context(), tenant, "east"))
	}
	east.run(placed("1"), "import", "-", "--tenant", "acme")
	alone := "--database " + pgtest.URL(east.pool) + " "
	wantRun(t, alone+"epoch new --no-erasures", 0, "does not serve 2 tenants yet", "give all shards")
	wantRun(t, alone+"tenant list", 0, "acme held east", "bolt held east")
	wantRun(t, alone+"tenant release", exitRefused, "give all shards")
	wantRun(t, alone+"tenant release --force", 0, "released 2 tenants")
	wantRun(t, alone+"tenant release", 0, "no tenant is held")

	livetest.Exec(t, west.pool, `SET LOCAL daybook.placed = 'acme';
INSERT INTO daybook.tenants (name, state, secret) VALUES ('acme', 'active', '');
INSERT INTO daybook.tenant_moves (tenant, mover, copied) VALUES ('acme', 7, 7)`)
	wantRun(t, all+"epoch new --no-erasures --shard east", 0, "!Warning")
	wantRun(t, all+"tenant list", 0, "acme outdated east", "acme active west", "bolt active east")
	wantRun(t, all+"status --over 0", 0, "has an older copy", "!has been outdated")
	wantRun(t, all+"tenant evict acme --shard west", exitRefused, "no shard has shown a newer copy")
	wantRun(t, all+"tenant evict acme --shard east", exitRefused, `events of stream "order-acme/1"`, "daybook --shard east tenant export acme FILE")
	wantRun(t, all+"tenant export acme --shard east", 0, "order-acme/1")
	wantRun(t, all+"tenant evict acme --shard east --discard-writes", 0, "has left this shard")
	wantRun(t, all+"tenant list", 0, "acme left east")

	livetest.Exec(t, west.pool, `DELETE FROM daybook.tenants; DELETE FROM daybook.tenant_moves`) // as after a restore
	wantRun(t, all+"tenant add acme --shard west", exitRefused, `has left shard "east"`, "daybook --shard west tenant add acme --force")
	wantRun(t, all+"tenant add bolt --shard west --force", 1, `is placed on shard "east"`)
	wantRun(t, all+"tenant add acme --shard east --force", 1, "the shard that has lost it")
	wantRun(t, all+"tenant add acme --shard west --force", 0, "tenant acme is active")

	livetest.Exec(t, west.pool, `UPDATE daybook.store SET database_oid = 1`)
	wantRun(t, all+"status --over 0", 1, "`daybook --shard west epoch new`", "!Check that its database is running")
	livetest.Exec(t, west.pool, `DROP SCHEMA daybook CASCADE`)
	wantRun(t, all+"status --over 0", 1, "restore it from its backup")
}
