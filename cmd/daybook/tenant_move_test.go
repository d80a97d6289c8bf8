package main

import (
	"context"
	"encoding/json"
	"log/slog"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/internal/store/placement"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

func TestTenantMoveChecksItsFlags(t *testing.T) {
	t.Parallel()
	const shards = " --shard-url s1=postgres://127.0.0.1:1/unused"
	wantRun(t, "tenant move --to s1 --reason r"+shards, 1, "TENANT is missing")
	wantRun(t, "tenant move acme --reason r"+shards, 1, "--to is missing")
	wantRun(t, "tenant move acme --to s1"+shards, 1, "--reason is missing")
	wantRun(t, "tenant move acme --to s1 --reason r --max-pause -1s"+shards, 1, "--max-pause -1s")
	wantRun(t, "tenant move acme --to s1 --cancel"+shards, 1, "cannot be combined")
	wantRun(t, "tenant move acme --to s9 --reason r"+shards, exitRefused, "known shards: s1")
	wantRun(t, "tenant move acme --to postgres://a:hunter2@b --reason r"+shards, 1, "!hunter2")
	wantRun(t, "tenant move acme --cancel"+shards, 1, "the shard that holds the directory")
	wantRun(t, "tenant move --database postgres://127.0.0.1:1/unused", 1, shardsVariable)
}

func TestTenantMove(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	ctx := t.Context()
	pools := map[string]*pgxpool.Pool{"s1": pgtest.New(t, pgtest.WithShortCaches()), "s2": pgtest.New(t, pgtest.WithShortCaches())}
	cfg := daybook.Config{MaxConns: apptest.FewConns, Logger: slog.New(slog.DiscardHandler)}
	shards := daybook.NewShards(pools, cfg, func(app *daybook.App) { apptest.RegisterOrders(app) })
	t.Cleanup(shards.Close)
	livetest.Check(t, shards.Migrate(ctx))
	livetest.Check(t, shards.Add(ctx, "acme", "s1"))
	_, err := shards.Send(daybook.WithTenant(ctx, "acme"), "1", apptest.Place{Cents: 1})
	livetest.Check(t, err)
	move := "tenant move --shard-url s1=" + pgtest.URL(pools["s1"]) + " --shard-url s2=" + pgtest.URL(pools["s2"])

	wantRun(t, move, 0, "no moves")
	wantRun(t, move+" acme", exitRefused, "no move is stored")
	wantRun(t, move+" acme --cancel", exitRefused, "no move is stored")
	wantRun(t, move+" nobody --to s2 --reason r", exitRefused, "unknown tenant")
	wantRun(t, move+" acme --to s1 --reason r", 0, "on shard s1 already")
	wantRun(t, move+" acme --to s2 --reason r --no-wait", 0, "waiting for a worker")
	wantRun(t, move+" acme --to s1 --reason r", exitRefused, "daybook tenant move acme --cancel")
	wantRun(t, move+" acme --cancel", 0, "state cancelled")
	wantRun(t, move+" acme --wait", exitPlanFailed, `stays on shard "s1"`)

	wantRun(t, move+` acme --to s2 --reason "ticket 812" --actor ann --max-pause 1m --no-wait`, 0)
	livetest.Exec(t, pools["s1"], `UPDATE daybook.placements SET lease_until = now() - interval '1 hour'`)
	waiting, interrupt := context.WithTimeout(ctx, livetest.Timeout)
	defer interrupt()
	root := rootCommand(&settings{errOut: writerFunc(func(line []byte) (int, error) {
		if strings.HasPrefix(string(line), "no worker has taken the move") {
			interrupt()
		}
		return len(line), nil
	})})
	root.SetArgs(shellWords(move + " acme --wait"))
	if err := root.ExecuteContext(waiting); exitCode(err) != exitInterrupted || waiting.Err() != context.Canceled {
		t.Errorf("got %v, want a notice about the missing worker, and an interrupted wait", err)
	}

	livetest.Start(t, func(ctx context.Context) error { return shards.Run(ctx) })
	wantRun(t, move+" acme --wait", 0, "100% moved", "from s1 to s2")
	wantRun(t, move, 0, "acme s1 s2 moved", "ann ticket 812")
	wantRun(t, move+" acme --cancel", exitRefused, "--to s1")
	var back placement.Move
	livetest.Check(t, json.Unmarshal([]byte(wantRun(t, move+" acme --to s1 --reason r -o json", 0)), &back))
	if app, err := shards.Locate(ctx, "acme"); err != nil || app.Shard() != "s1" || back.Result != placement.Moved {
		t.Errorf("got %+v and %v, want the tenant back on s1", back, err)
	}
}

func TestInterruptedWaitTellsAStoredCancellation(t *testing.T) {
	t.Parallel()
	apptest.WantError(t, interruptedWait(placement.Move{Tenant: "acme"}), "the move goes on", "--cancel")
	apptest.WantError(t, interruptedWait(placement.Move{Tenant: "acme", Cancel: true}), "the cancellation is stored")
}
