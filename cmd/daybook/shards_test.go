package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// wantRun runs a command line, and checks its exit code and the parts of its output and error. A part that starts with
// "!" must be absent.
func wantRun(t *testing.T, line string, code int, parts ...string) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), livetest.Timeout)
	defer cancel()
	out, errOut, err := runInteractive(ctx, "y\n", shellWords(line)...)
	all := strings.Join(strings.Fields(fmt.Sprint(out, errOut, err)), " ")
	if exitCode(err) != code {
		t.Errorf("%s: exit code %d, want %d: %s", line, exitCode(err), code, all)
	}
	for _, part := range parts {
		if text, absent := strings.CutPrefix(part, "!"); strings.Contains(all, text) == absent {
			t.Errorf("%s: want %q: %s", line, part, all)
		}
	}
	return out
}

func TestShardURLs(t *testing.T) {
	const url = "postgres://app:hunter2@a,b/shop?sslmode=disable"
	for variable, want := range map[string]string{
		"s1=" + url + "\n s2=" + url: "choose one of s1, s2",
		"s1=" + url + " s1=" + url:   `shard "s1" twice`,
		"s1=" + url + ",s2=" + url:   "entry 1 of DAYBOOK_SHARD_URLS",
		"s1=" + url + " " + url:      "entry 2",
		"s1=host=a password=hunter2": "entry 1",
	} {
		t.Setenv(shardsVariable, variable)
		wantRun(t, "check", 1, want, "!hunter2")
	}
	wantRun(t, "check --shard-url s1="+url+" --shard s9", exitRefused, "known shards: s1")
	wantRun(t, "check --shard-url s1="+url+" --shard s1="+url, 1, "only the name", "!hunter2")
	wantRun(t, "check --shard-url s1="+url+" --database "+url, 1, "not both")
	wantRun(t, "status --shard-url s1=postgres://app:hunter2@a:port/shop", 1, "invalid database URL", "!hunter2")
}

func TestCommandsOnShards(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	ctx, p1, letters := t.Context(), pgtest.New(t), newDeadLetterFixture(t)
	p2 := letters.pool
	letters.exec(`UPDATE daybook.consumers SET state = 'paused'`)
	cfg := daybook.Config{Logger: slog.New(slog.DiscardHandler), Privacy: privacy.Config{KMS: privacy.LocalKeyset(newKeyset(t))}}
	cfg.Accept = []string{"view-differs-from-replay"} // the test damages a row, and the workers must not rebuild it first
	shards := daybook.NewShards(map[string]*pgxpool.Pool{"s1": p1, "s2": p2}, cfg, apptest.RegisterShop)
	t.Cleanup(shards.Close)
	livetest.Check(t, shards.Migrate(ctx))
	s1, s2 := "--shard-url s1="+pgtest.URL(p1)+" ", "--shard-url s2="+pgtest.URL(p2)+" "
	want := func(line string, code int, parts ...string) string {
		t.Helper()
		return wantRun(t, s1+s2+line, code, parts...)
	}

	want("tenant add acme", 1, "--shard is missing")
	wantRun(t, "tenant add acme --database "+pgtest.URL(p2), 1, "all shards")
	for tenant, shard := range map[string]string{"acme": "s1", "acme0": "s1", "bolt": "s2", "colt": "s2"} {
		want("tenant add "+tenant+" --shard "+shard, 0, "is active")
		_, err := shards.Enqueue(eventstore.WithMetadata(ctx, eventstore.Metadata{Tenant: tenant, CorrelationID: "c7"}), "1", apptest.Place{Cents: 5})
		livetest.Check(t, err)
	}
	want("tenant add acme --shard s2", 1, `placed on shard "s1"`)
	want("tenant suspend acne --reason unpaid", exitRefused, "unknown tenant")
	want("tenant suspend bolt --reason unpaid", 0, "bolt is suspended")
	want("tenant list", 0, "acme active s1", "bolt suspended s2", "unpaid")
	want("command list --tenant acme", 0, "order.place acme order-1", "!acme0")

	// The commands of a suspended tenant raise no alarm, and the printed remedy releases them.
	letters.exec(`UPDATE daybook.outbox SET recorded_at = now() - interval '20 minutes' WHERE tenant = 'bolt'`)
	livetest.Start(t, func(ctx context.Context) error { return shards.Run(ctx) })
	const finished = `SELECT count(*) = $1 FROM daybook.sagas WHERE ended_at IS NOT NULL`
	livetest.Until(t, p2, "colt's saga ends", finished, 1)
	livetest.Check(t, shards.Apps()["s1"].WaitIdle(ctx))
	status := want("status --over 0 --fail-on warning", 0, "OK: Nothing", "INFO: Shard s2: Tenant bolt has been suspended", "shard s1 schema", "shard s2 schema")
	if h := shards.Health(ctx); h.Reason != "" {
		t.Errorf("with a suspended tenant, the health is %s: %s", h.State, h.Reason)
	}
	want(strings.Join(runInShell(t, regexp.MustCompile("daybook --shard s2 tenant[^`]*").FindString(status)), " "), 0, "bolt is active")
	livetest.Until(t, p2, "bolt's saga ends", finished, 2)

	// Some shards are not given, or are mixed up.
	wantRun(t, s1+"status --fail-on warning", exitProblem, "Shard s2 was not checked", "!OK:")
	wantRun(t, s1+"tenant list", 1, "acme", `["s2"] are not listed`)
	wantRun(t, "status --json --database "+pgtest.URL(p2), 0, `"status": "warning"`, "Shard s1 was not checked")
	wantRun(t, "tenant list --database "+pgtest.URL(p2), 0, "only shard s2")
	wantRun(t, "check --shard s1 --database "+pgtest.URL(p2), 1, `that of shard "s2", not "s1"`)
	want("status --shard s1", 0, "OK: Shard s1 needs no attention")

	// The shard with the directory is down.
	c := p1.Config().ConnConfig
	down := fmt.Sprintf("--shard-url s1=postgres://app:hunter2@%[1]s:%[2]d,%[1]s:%[2]d/gone ", c.Host, c.Port) + s2
	wantRun(t, down+"status", 1, "CRITICAL: Shard s1: It cannot be read", "shard s2 schema", "!hunter2")
	var report struct {
		Status string
		Shards []struct{ Shard string }
	}
	livetest.Check(t, json.Unmarshal([]byte(wantRun(t, down+"status --json --fail-on critical", exitProblem, "!hunter2")), &report))
	if got := fmt.Sprint(report); got != "{critical [{s2}]}" {
		t.Errorf("got %s, want a critical status and the report of s2", got)
	}
	wantRun(t, down+"tenant list", 1, "bolt", `shard "s1"`, "!hunter2")
	wantRun(t, down+"tenant export bolt", 0, "order-bolt/1", "!colt")
	wantRun(t, down+"tenant export acme", 1, `shard "s1"`, "!unknown tenant")
	wantContains(t, firstConsolePage(t, down), "Shard s1: It cannot be read", "Shard s2: Projection orders v1 is paused")

	for _, line := range []string{
		"stream list", "stream list --category order --prefix 1", "stream list --prefix order-1", "stream list --prefix order-acme/", "event list", "saga list checkout", "trace c7",
		"tail --follow=false --after 0",
	} {
		want(line+" --tenant acme", 0, "acme/1", "!acme0")
	}
	for _, tenant := range []string{"acme", "acme0"} { // only one of them has the newest event
		want("tail --follow=false -n 1 --tenant "+tenant, 0, tenant+"/1")
	}
	livetest.Exec(t, p1, `UPDATE daybook.sagas SET state = 'running', ended_at = NULL`)
	want("saga retry checkout --state running --tenant acme --dry-run", 0, "acme/1", "!acme0")
	want("saga retry checkout --tenant acme --dry-run", exitRefused, "nothing is selected")
	want("saga retry checkout acme0/1 --tenant acme --dry-run", 1, "is not a key of tenant")
	livetest.Exec(t, p1, `UPDATE daybook.sagas SET state = 'completed', ended_at = now()`)
	want("stream list --tenant acme --shard s2", exitRefused, "no tenant")
	for _, line := range []string{
		"stream show order-acme/1", "saga why checkout acme/1", "saga history checkout acme/1", "tail --follow=false", "check", "epoch", "migrate", "tags",
		"event types", "worker list", "deadletter groups", "projection rebuild order_status",
	} {
		want(line+" --shard s1", 0)
	}
	want("saga why checkout acme/1 --shard s1", 0, "daybook --shard s1 saga history checkout acme/1")

	letters.park(1, "order-bolt/1", "", "broken")
	letters.park(2, "order-colt/1", "", "broken")
	letters.exec(`UPDATE daybook.letters SET tenant = daybook.tenant_of(sequence)`)
	want("deadletter list --tenant bolt", 0, "bolt/1", "!colt")
	want("deadletter discard --tenant bolt --consumer orders --reason test", 0)
	want("deadletter list --shard s2", 0, "colt/1", "!bolt")

	livetest.Exec(t, p1, `UPDATE readmodels.order_status_v1 SET cents = 9`)
	want("projection verify order_status --tenant acme", exitDifferent, "1 difference", "!acme0", "`daybook --shard s1 projection verify")
	want(`projection verify order_status --tenant acme --repair '["acme0", "1"]'`, 1, "is not a key of tenant")
	want("projection verify order_status --tenant acme --repair 1", 0, "0 differences")
	want("projection verify orders --tenant bolt", exitRefused, "no per-tenant view")

	store, err := shards.Apps()["s1"].Open(ctx)
	livetest.Check(t, err)
	joined, err := guestEvents.Encode(guestJoined{"ann", "ann@example.com"})
	livetest.Check(t, err)
	_, err = store.Append(daybook.WithTenant(ctx, "acme"), eventstore.To(eventstore.NewStreamID("guest", "ann").InTenant("acme"), eventstore.NoStream, joined))
	livetest.Check(t, err)
	want("stream show guest-acme/ann --shard s1", 0, "[encrypted]", "!example.com")
	want("forget ann --tenant acme --reason test", 0)
	want("stream delete guest-acme/ann --shard s1 --reason test", 0, "is deleted")
	want("tenant delete acme --reason test", 1, "first run `daybook --shard s1 tenant suspend")
	want("tenant suspend acme --reason test", 0)
	letters.park(3, "order-acme/9", "", "broken") // as an inbox of s2 would
	letters.exec(`UPDATE daybook.letters SET tenant = daybook.tenant_of(sequence)`)
	want("deadletter list --tenant acme", 0, "repeat the command with --shard s2")
	want("deadletter list --tenant acme --shard s2", 0, "acme/9", "!colt", "!Warning")
	wantRun(t, down+"deadletter list --tenant colt", 0, "colt/1", "shard s1 cannot be read", "!hunter2")
	want("tenant delete acme --reason test", 0, `Tenant "acme" is deleted`)
	want("deadletter list --shard s2", 0, "colt/1", "!acme")
	want("tail --tenant acme", 1, "was deleted")
	want("erasure list --tenant acme", 0, "tenant acme")
	want("tenant resume acme --reason test", exitRefused, "it was deleted")
	want("stream list --shard s1", 0, "order-acme0/1", "!acme/")
	want("check --shard s1", 0)

	// An import on the wrong shard names the tenant, and applies the other lines.
	list := filepath.Join(t.TempDir(), "erasures.jsonl")
	livetest.Check(t, os.WriteFile(list, []byte(`{"tenant":"acme0","subject":"c1","actor":"a","reason":"r"}
{"stream":"order-acme0/1","actor":"a","reason":"r"}
{"tenant":"acme0","delete_tenant":true,"actor":"a","reason":"r"}
{"tenant":"bolt","subject":"c1","actor":"a","reason":"r"}`), 0o600))
	importOn := "erasure import " + filepath.ToSlash(list) + " --wait --shard "
	want(importOn+"s2", exitRefused, `"acme0" (unknown)`, "(1 new)", "`daybook tenant list`", "`daybook --shard s2 erasure list`")
	letters.exec(`SELECT set_config('daybook.placed', 'acme0', true); INSERT INTO daybook.tenants (name, state, secret) VALUES ('acme0', 'arriving', '')`)
	for _, state := range []string{"arriving", "draining", "leaving", "left"} {
		livetest.Exec(t, p2, `UPDATE daybook.tenants SET state = $1 WHERE name = 'acme0'`, state)
		want(importOn+"s2", exitRefused, `"acme0" (`+state+")", "(0 new)")
	}
	want("erasure list --shard s2", 0, "bolt/c1", "!acme0")
	want(importOn+"s1", exitRefused, `"bolt" (unknown)`, "(3 new)")
}

func firstConsolePage(t *testing.T, flags string) string {
	var out livetest.LogBuffer
	cmd := rootCommand(&settings{out: &out, errOut: &out})
	cmd.SetArgs(shellWords(flags + "console --listen 127.0.0.1:0"))
	defer livetest.Start(t, cmd.ExecuteContext)()
	address := regexp.MustCompile(`http://\S+/`)
	livetest.Eventually(t, "the URL is printed", func() bool { return address.MatchString(out.String()) }, out.String)
	res, err := http.Get(address.FindString(out.String()))
	livetest.Check(t, err)
	defer res.Body.Close()
	body, err := io.ReadAll(res.Body)
	livetest.Check(t, err)
	return string(body)
}
