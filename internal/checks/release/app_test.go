package release_test

import (
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/internal/checks/release"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
)

const wantShopOutput = `still forgotten: true
forgotten: true
1 {[erased]149wyshk57cj2 100 1 true} true true
2 {[erased]1z0fjj8zz9yoq 200 1 true} true true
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

// The shop program of a release leaves unfinished work: a half-built version of a segmented view, a requested rebuild,
// events that need an upcaster, a forgotten subject, an open window and running sagas. The working tree then migrates
// the database, and finishes the work. The first release had no App.
func TestUpgradeOfAnApp(t *testing.T) {
	t.Parallel()
	forReleasesSince(t, release.Second, func(t *testing.T, released string) {
		s := newShop(t, released)
		output(t, s.command(released, "begin"))
		output(t, s.command(workingTree, "migrate"))
		if got := output(t, s.command(workingTree, "finish")); got != wantShopOutput {
			t.Errorf("got:\n%swant:\n%s", got, wantShopOutput)
		}
		for _, table := range []string{"readmodels.copies_v1", "revenue_v1.revenue", "revenue_v1._clock"} {
			if _, err := s.pool.Exec(t.Context(), "TRUNCATE "+table); !pgsql.Is(err, "DB013") {
				t.Errorf("TRUNCATE %s: got %v, want a refusal", table, err)
			}
		}
	})
}

// A release is killed while its erasure waits for workers. Those of the working tree finish it without a new request.
func TestUpgradeInAnErasure(t *testing.T) {
	t.Parallel()
	forReleasesSince(t, release.Fourth, func(t *testing.T, released string) {
		s := newShop(t, released)
		output(t, s.command(released, "migrate"))
		output(t, s.command(released, "run"))
		forget := s.launch("forget", s.command(released, "forget"))
		s.until("the erasure waits for a view", "SELECT EXISTS (SELECT FROM daybook.projection_checks WHERE consumer = 'copies')")
		forget.kill()
		expireCrashed(t, s.pool)
		s.require("the erasure is pending", "SELECT completed_at IS NULL FROM daybook.erasures")

		output(t, s.command(workingTree, "migrate"))
		workers := s.launch("workers", s.command(workingTree, "work"))
		s.until("the erasure is complete", "SELECT completed_at IS NOT NULL FROM daybook.erasures")
		s.require("the view has lost the address", "SELECT email LIKE '[erased]_%' FROM readmodels.copies WHERE key = '1'")
		ann := privacy.ErasedFor("ann")
		if got, want := output(t, s.command(workingTree, "forget")), "true "+ann+" {"+ann+",bob@example.com}\n"; got != want {
			t.Errorf("got %q, want %q", got, want)
		}
		workers.stop()
	})
}

// shopStore is a store of the program shop, which a release has seeded.
type shopStore struct {
	depot
	keyset string
}

func newShop(t *testing.T, released string) shopStore {
	s := shopStore{depot{t, pgtest.Empty(t)}, filepath.Join(t.TempDir(), "keyset.json")}
	livetest.Check(t, privacy.AddLocalKey(s.keyset))
	output(t, s.command(released, "seed"))
	return s
}

func (s shopStore) command(commit, subcommand string) *exec.Cmd {
	cmd := command(s.T, pgtest.URL(s.pool), program(s.T, commit, shop), subcommand)
	cmd.Env = append(cmd.Env, privacy.KeysetEnv+"="+s.keyset)
	return cmd
}
