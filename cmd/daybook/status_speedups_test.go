package main

import (
	"context"
	"encoding/json"
	"os"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/internal/command/ability"
	"github.com/daybook-go/daybook/internal/ops/overview"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

func TestStatusShowsSpeedupsAsInformation(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	status := "status --fail-on warning --database " + pgtest.URL(pool)
	var before statusReport
	livetest.Check(t, json.Unmarshal([]byte(wantRun(t, status+" -o json", 0, `"speedups_off": []`)), &before))

	reports, err := os.ReadFile("../../internal/worker/report/testdata/speedups.sql")
	livetest.Check(t, err)
	livetest.Exec(t, pool, string(reports), controlText)
	out := wantRun(t, status, 0, "OK: "+before.Summary+" INFO: A speed-up is off in 2 processes: cache of", "Cause: it holds", "Remedy: remove", "!local steps")
	wantSanitized(t, "status", out)

	var after statusReport
	livetest.Check(t, json.Unmarshal([]byte(wantRun(t, status+" -o json", 0)), &after))
	if off := after.SpeedupsOff; len(off) != 1 || off[0].Subject != controlText || off[0].Processes != 2 || len(after.Problems) > 0 {
		t.Errorf("got %+v and the problems %+v, want one entry of two processes and no problem", off, after.Problems)
	}
}

func TestStatusJoinsTheSubjectsOfOneCause(t *testing.T) {
	t.Parallel()
	uncached := func(subject, cause string) overview.SpeedupOff {
		return overview.SpeedupOff{Processes: 1, Off: ability.Off{Speedup: ability.Cache, Subject: subject, Reason: ability.Reason{Cause: cause, Remedy: "r"}}}
	}
	var out strings.Builder
	printSpeedups(&out, []overview.SpeedupOff{uncached("a", "x"), uncached("b", "y"), uncached("c", "x")})
	const want = "INFO: A speed-up is off in 1 process: cache of a, c.\n  Cause: x\n  Remedy: r\n" +
		"INFO: A speed-up is off in 1 process: cache of b.\n  Cause: y\n  Remedy: r\n"
	if out.String() != want {
		t.Errorf("got %q, want %q", out.String(), want)
	}
}

func TestStatusJoinsTheSpeedupsOfShards(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pools := map[string]*pgxpool.Pool{"s1": pgtest.New(t), "s2": pgtest.New(t)}
	var log livetest.LogBuffer
	cfg := daybook.Config{Logger: log.Logger(), Roles: []daybook.Role{daybook.API}}
	cfg.Store.DisableGroupCommit = true
	shards := daybook.NewShards(pools, cfg, func(*daybook.App) {})
	t.Cleanup(shards.Close)
	livetest.Check(t, shards.Migrate(t.Context()))
	livetest.Start(t, func(ctx context.Context) error { return shards.Run(ctx) })
	status := "status --fail-on warning"
	for name, pool := range pools {
		livetest.Until(t, pool, "the shard has a report", `SELECT EXISTS (SELECT FROM daybook.processes WHERE workers @? '$[*].speedups_off' AND roles = '{api}')`)
		wantContains(t, log.String(), `a speed-up is off" shard=`+name)
		status += " --shard-url " + name + "=" + pgtest.URL(pool)
	}
	out := wantRun(t, status, 0, "A speed-up is off in 1 process on s1, s2: shared commits.", "DisableGroupCommit")
	if n := strings.Count(out, "A speed-up is off"); n != 1 {
		t.Errorf("got %d entries, want 1: %s", n, out)
	}
	wantRun(t, status+" -o json", 0, `"processes": 1, "shards": [ "s1", "s2" ]`)
}
