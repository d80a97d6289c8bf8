package release_test

import (
	"path/filepath"
	"testing"

	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/internal/checks/release"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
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
	testscale.Long(t)
	t.Parallel()
	for _, c := range upgradesFrom(release.Second) { // the first release had no App
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			url, keyset := pgtest.URL(pgtest.Empty(t)), filepath.Join(t.TempDir(), "keyset.json")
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
		})
	}
}
