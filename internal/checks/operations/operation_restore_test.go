package operations

import (
	"context"
	"os/exec"
	"path/filepath"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/pgserver"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
)

// dumpAndRestore follows "Restore a dump" in the manual for each database, and starts the shop on the copies.
var dumpAndRestore = operation{
	name: "dump and restore",
	run: func(ctx context.Context, t *tenant) error {
		t.stop()
		copies := databases{}
		for name, s := range t.shops {
			file := filepath.Join(t.TempDir(), "dump")
			copies[name] = pgtest.Empty(t.T, pgtest.WithShortCaches())
			t.runClient("pg_dump", s.pool, "--format=custom", "--file="+file)
			t.runClient("pg_restore", copies[name], file)
			_, err := pgstore.SetEpoch(ctx, copies[name], "", pgstore.EpochKeep)
			t.must(err)
		}
		t.world.deployment = t.deploy(copies, t.broker)
		return nil
	},
}

func (t *tenant) runClient(program string, pool *pgxpool.Pool, args ...string) {
	t.Helper()
	found, err := pgserver.FindBinaries(t.Context())
	t.must(err)
	out, err := exec.CommandContext(t.Context(), filepath.Join(found[0].Dir, program), append(args, "--dbname="+pgtest.URL(pool))...).CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", program, err, out)
	}
}
