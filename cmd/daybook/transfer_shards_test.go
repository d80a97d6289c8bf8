package main

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// joinShards migrates two stores as shards, and returns them with the flags that name them.
func joinShards(t *testing.T, east, west transferStore) (*daybook.Shards, string) {
	pools := map[string]*pgxpool.Pool{"east": east.pool, "west": west.pool}
	shards := daybook.NewShards(pools, daybook.Config{Logger: slog.New(slog.DiscardHandler)}, func(*daybook.App) {})
	t.Cleanup(shards.Close)
	livetest.Check(t, shards.Migrate(t.Context()))
	return shards, "--shard-url east=" + pgtest.URL(east.pool) + " --shard-url west=" + pgtest.URL(west.pool) + " "
}

func TestTransferOfShardsAfterAMove(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	oldEast, oldWest := newTransferStore(t), newTransferStore(t)
	old, _ := joinShards(t, oldEast, oldWest)
	for _, tenant := range []string{"acme", "bolt"} {
		livetest.Check(t, old.Add(t.Context(), tenant, "east"))
		oldEast.run(placed("1"), "import", "-", "--tenant", tenant)
	}
	stop := livetest.Start(t, func(ctx context.Context) error { return old.Run(ctx) })
	livetest.Check(t, old.Move(t.Context(), "acme", "west"))
	stop()
	const erasure = `{"stream":"order-bolt/2","tenant":"bolt","type":"x","data":{}}
{"erasure":{"tenant":"acme","subject":"ann","actor":"support","reason":"ticket 7"}}`
	wantContains(t, oldEast.fail(erasure, "import", "-", "--dry-run"), `line 2: tenant "acme" is left in this store`)
	eastFile, westFile := oldEast.run("", "export"), filepath.Join(t.TempDir(), "west.jsonl")
	livetest.Check(t, os.WriteFile(westFile, []byte(oldWest.run("", "export")), 0o600))
	importWest := "import " + filepath.ToSlash(westFile) + " --shard west"

	for name, importsFirst := range map[string]bool{"the shards join first": false, "east imports first": true} {
		t.Run(name, func(t *testing.T) {
			east, west := newTransferStore(t), newTransferStore(t)
			if importsFirst {
				east.run(eastFile, "import", "-")
			}
			_, flags := joinShards(t, east, west)
			for _, mode := range []string{" --dry-run", ""} {
				wantRun(t, flags+importWest+mode, 1, `tenant "acme" is not on this shard`, "--shard west tenant add", "nothing was stored", "!SQLSTATE")
			}
			wantRun(t, flags+"tenant add acme --shard west", 0)
			wantRun(t, flags+"tenant add bolt --shard east", 0)
			wantRun(t, flags+importWest, 0, "Imported")
			east.run(eastFile, "import", "-")
			east.wantColumn(`SELECT stream_id FROM daybook.events WHERE type = 'order.placed'`, "order-bolt/1")
			west.wantColumn(`SELECT stream_id FROM daybook.events WHERE type = 'order.placed'`, "order-acme/1")
			wantRun(t, flags+"status --over 0", 0, "!on no shard")
		})
	}
}
