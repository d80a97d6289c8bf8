//go:build unix

package failover

import (
	"context"
	"io"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgserver"
	"github.com/daybook-go/daybook/internal/testkit/trickletest"
	"github.com/daybook-go/daybook/projection"
)

// moverVariable makes the test binary move a tenant. It holds the shards, as DAYBOOK_SHARD_URLS does.
const moverVariable = "DAYBOOK_INTEGRATION_MOVER"

func TestMain(m *testing.M) {
	trickletest.RunChild()
	urls := os.Getenv(moverVariable)
	if urls == "" {
		os.Exit(m.Run())
	}
	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin) // returns when the test's process ends
		os.Exit(1)
	}()
	if providerURL := os.Getenv(providerVariable); providerURL != "" {
		panic(runCheckoutWorker(urls, providerURL))
	}
	shards, _, err := newShards(urls, slog.Default(), func() {})
	if err == nil {
		err = shards.Move(context.Background(), "nomad", "s2")
	}
	if err != nil {
		panic(err)
	}
}

func connectShards(urls string) (pools map[string]*pgxpool.Pool, err error) {
	pools = map[string]*pgxpool.Pool{}
	for pair := range strings.FieldsSeq(urls) {
		name, url, _ := strings.Cut(pair, "=")
		if pools[name], err = pgxpool.New(context.Background(), url); err != nil {
			return nil, err
		}
	}
	return pools, nil
}

func buildCLI(t *testing.T) (path string) {
	path = filepath.Join(t.TempDir(), "daybook")
	if out, err := exec.Command("go", "build", "-C", "../..", "-buildvcs=false", "-o", path, "./cmd/daybook").CombinedOutput(); err != nil {
		t.Fatalf("build the CLI: %v\n%s", err, out)
	}
	return path
}

// newShards returns the shop on shards. A view of s2 calls onArrival for each order of the tenant nomad.
func newShards(urls string, log *slog.Logger, onArrival func()) (_ *daybook.Shards, pools map[string]*pgxpool.Pool, err error) {
	if pools, err = connectShards(urls); err != nil {
		return nil, nil, err
	}
	return daybook.NewShards(pools, daybook.Config{Logger: log, Lease: 3 * time.Second}, func(app *daybook.App) {
		registerShop(app)
		app.Project(projection.View[string, bool]{Name: "arrivals", Version: 1, Events: shopEvents, Folds: []projection.Fold[string, bool]{
			projection.On(projection.ByStream, func(_ bool, e projection.Event[placed]) bool {
				if app.Shard() == "s2" && e.Metadata.Tenant == "nomad" {
					onArrival()
				}
				return true
			}),
		}})
	}), pools, nil
}

// awaitMove waits for a condition while the tenant nomad moves. The timeout applies to each step of the move, because a
// slow machine needs longer for all of them. As for the move itself, progress of the work that it waits for is a step.
func awaitMove(t *testing.T, directory *pgxpool.Pool, description string, condition func() bool) {
	t.Helper()
	read := func(expression string) string {
		return livetest.QueryValue[string](t, directory, "SELECT "+expression+" FROM daybook.placements p WHERE tenant = 'nomad'")
	}
	const stepSQL = "format('phase %L, %s events copied, waiting for %L', phase, copied, waiting)"
	began, seen := time.Now(), map[string]bool{}
	for reached := false; !reached; {
		step := read(stepSQL)
		seen[step] = true
		t.Logf("%s: %s after %v", description, step, time.Since(began).Round(time.Second))
		livetest.Eventually(t, description, func() bool {
			reached = condition()
			return reached || !seen[read(stepSQL)]
		}, func() string { return read("to_json(p)::text") })
	}
}

// Three tenants write to two PostgreSQL servers. The server with the directory is killed and restarted. Then one of its
// tenants moves to the other, and the process that calls Move is killed.
func TestShardsSurviveAKilledServerAndAKilledMove(t *testing.T) {
	t.Parallel()
	cli := buildCLI(t)
	ctx, c := t.Context(), &cluster{t: t}
	s1, s2 := c.own(pgserver.Start(ctx, pgserver.Options{})), c.own(pgserver.Start(ctx, pgserver.Options{}))
	urls := "s1=" + s1.URL() + " s2=" + s2.URL()
	status := func() (string, error) {
		cmd := exec.CommandContext(ctx, cli, "status")
		cmd.Env = []string{"DAYBOOK_SHARD_URLS=" + urls}
		out, err := cmd.CombinedOutput()
		return string(out), err
	}
	// A move waits for the target's views, so it cannot end while one of them is held.
	arrived := make(chan struct{}, 1)
	held, release := context.WithCancel(ctx)
	defer release()
	shards, pools, err := newShards(urls, logOnFailure(t).Logger(), sync.OnceFunc(func() { arrived <- struct{}{}; <-held.Done() }))
	check(t, err)
	t.Cleanup(func() { shards.Close(); pools["s1"].Close(); pools["s2"].Close() })
	check(t, shards.Migrate(ctx))
	livetest.Start(t, func(ctx context.Context) error { return shards.Run(ctx) })
	start := func(tenant, shard string) *writers {
		check(t, shards.Add(ctx, tenant, shard))
		return startWriters(daybook.WithTenant(ctx, tenant), t, shards, 1)
	}
	west, nomad, east := start("west", "s1"), start("nomad", "s1"), start("east", "s2")
	all := []*writers{west, nomad, east}
	nomad.advance(40)

	check(t, s1.Kill())
	for _, w := range []*writers{west, nomad} {
		livetest.Eventually(t, "a tenant of s1 fails", func() bool { return w.wantOnly(eventstore.ErrUnavailable) })
	}
	east.advance(40)
	livetest.Until(t, pools["s2"], "the sagas of s2 continue", "SELECT count(*) > $1 FROM daybook.sagas WHERE state = 'completed'", east.sent.Load())
	if out, err := status(); err == nil || !strings.Contains(out, "Shard s1: It cannot be read") || !regexp.MustCompile(`shard +s2`).MatchString(out) {
		t.Errorf("status: got error %v, want one that names s1, and the report of s2:\n%s", err, out)
	}
	if h := shards.Health(ctx); !h.Ready || !strings.Contains(h.Reason, "shard s1") {
		t.Errorf("got %+v, want ready without s1", h)
	}
	check(t, s1.Restart(ctx))
	livetest.Eventually(t, "all shards run", func() bool { return shards.Health(ctx).State == "running" })
	for _, w := range []*writers{west, nomad} {
		w.advance(40)
		w.wantOnly(eventstore.ErrUnavailable)
	}

	mover := livetest.Spawn(t, livetest.Child{Env: []string{moverVariable + "=" + urls}, Input: func(io.WriteCloser) {}})
	livetest.Eventually(t, "the first events arrive on s2", func() bool { return len(arrived) > 0 })
	mover.Kill()
	mover.Wait()
	release()
	west.advance(10)
	east.advance(10)
	awaitMove(t, pools["s1"], "the workers finish the move", func() bool {
		return livetest.QueryValue[bool](t, pools["s1"], `SELECT result = 'moved' FROM daybook.placements WHERE tenant = 'nomad'`)
	})
	nomad.advance(20)
	for number := range int64(8) { // the keys have moved too
		check(t, place(nomad.ctx, shards, 1+number))
	}

	for _, w := range all {
		w.stop()
	}
	west.wantOnly(nil)
	east.wantOnly(nil)
	nomad.wantOnly(eventstore.ErrTenantMoved)
	west.wantExact(shards.Apps()["s1"], pools["s1"], "west")
	east.wantExact(shards.Apps()["s2"], pools["s2"], "east")
	nomad.wantExact(shards.Apps()["s2"], pools["s2"], "nomad")
	if n := livetest.QueryValue[int](t, pools["s1"], "SELECT count(*) FROM readmodels.effects WHERE tenant = 'nomad'"); n > 0 {
		t.Errorf("s1 still has %d rows of the moved tenant", n)
	}
	if out, err := status(); err != nil {
		t.Errorf("status: %v\n%s", err, out)
	}
}
