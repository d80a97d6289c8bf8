package release_test

import (
	"bytes"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/internal/checks/release"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
)

const wantShopOutput = `still forgotten: true
forgotten: true
1 {[erased] 100 1 true} true true
2 {[erased] 200 1 true} true true
3 {cat@example.com 400 1 true} true true
4 {dan@example.com 800 1 true} true true
5 {eve@example.com 1600 1 true} true true
2026-01-01 300
2026-01-08 1200
2026-01-15 1600
fired: {300,1200}
sagas: 5 of 5
active: 2
segments: 4
`

// One build of the shop program leaves unfinished work: a half-built version of a segmented view, a requested rebuild,
// events that need an upcaster, a forgotten subject, an open window and running sagas. The working tree then migrates
// the database, and the same or another build finishes the work.
func TestUpgradeOfAnApp(t *testing.T) {
	t.Parallel()
	for _, c := range upgradesFrom(release.Second, release.Third) { // the first release had no App
		t.Run(c.name, func(t *testing.T) {
			longIfOlder(t, c.begins, c.finishes)
			t.Parallel()
			pool := pgtest.Empty(t)
			url, keyset := pgtest.URL(pool), filepath.Join(t.TempDir(), "keyset.json")
			livetest.Check(t, privacy.AddLocalKey(keyset))
			run := func(commit, step string) string {
				t.Helper()
				cmd := command(t, url, program(t, commit, shop), step)
				cmd.Env = append(cmd.Env, privacy.KeysetEnv+"="+keyset)
				return output(t, cmd)
			}
			run(c.begins, "seed")
			run(c.begins, "begin")
			run(workingTree, "migrate")
			if got := run(c.finishes, "finish"); got != wantShopOutput {
				t.Errorf("got:\n%swant:\n%s", got, wantShopOutput)
			}
			for _, table := range []string{"readmodels.copies_v1", "revenue_v1.revenue", "revenue_v1._clock"} {
				if _, err := pool.Exec(t.Context(), "TRUNCATE "+table); !pgsql.Is(err, "DB013") {
					t.Errorf("TRUNCATE %s: got %v, want a refusal", table, err)
				}
			}
		})
	}
}

// Either build may drive an erasure that the workers of the other have to finish.
func TestErasureBesideTheRelease(t *testing.T) {
	t.Parallel()
	forRunningReleases(t, testErasureBesideTheRelease)
}

func testErasureBesideTheRelease(t *testing.T, released string) {
	for _, c := range []struct {
		name, caller, workers string
		workersLast           bool
	}{
		{"the release forgets", released, workingTree, false},
		{"the release works", workingTree, released, false},
		{"the release finds a request for a scope", workingTree, released, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			pool := pgtest.Empty(t)
			keyset := filepath.Join(t.TempDir(), "keyset.json")
			livetest.Check(t, privacy.AddLocalKey(keyset))
			step := func(commit, name string) *exec.Cmd {
				cmd := command(t, pgtest.URL(pool), program(t, commit, shop), name)
				cmd.Env = append(cmd.Env, privacy.KeysetEnv+"="+keyset)
				return cmd
			}
			for _, name := range []string{"seed", "migrate", "run"} {
				output(t, step(released, name))
			}
			output(t, step(workingTree, "migrate"))
			livetest.Until(t, pool, "no process reports itself", "SELECT count(*) = 0 FROM daybook.processes WHERE expires_at > clock_timestamp()")

			var out bytes.Buffer
			forget := step(c.caller, "forget")
			forget.Stdout = &out
			forget.Stderr = t.Output()
			if c.workersLast {
				livetest.Check(t, forget.Start())
				livetest.Until(t, pool, "a scope is requested", "SELECT count(*) > 0 FROM daybook.projection_checks WHERE consumer = 'copies' AND scope <> ''")
			}
			_, stop := serve(t, step(c.workers, "work"))
			defer stop()
			if !c.workersLast {
				livetest.Check(t, forget.Start())
			}
			livetest.Check(t, forget.Wait())
			if got, want := out.String(), "true [erased] {[erased],bob@example.com}\n"; got != want {
				t.Errorf("got %q, want %q", got, want)
			}
		})
	}
}
