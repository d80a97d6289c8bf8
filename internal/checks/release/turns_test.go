package release_test

import (
	"path/filepath"
	"testing"

	"github.com/daybook-go/daybook/internal/checks/release"
	"github.com/daybook-go/daybook/internal/checks/release/postingtest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// buildReleasedPoster is not among [builds], because no quick test needs it.
var buildReleasedPoster = buildOnce(release.Commit, "internal/checks/release/postertest")

func TestTurnsSurviveFrozenAndKilledProcesses(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := pgtest.New(t)
	postingtest.New(t, pool).SurviveFaults(pgtest.URL(pool))
}

// The release takes a turn for each stream, and writes without one when it has no connection left for that.
func TestTurnsInARollingDeployment(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	bin, err := buildReleasedPoster()
	livetest.Check(t, err)
	pool := pgtest.Empty(t)
	url := pgtest.URL(pool)
	r := postingtest.New(t, pool)
	older := r.StartProgram(url, filepath.Join(bin, "postertest"))
	first := r.Start(url)
	r.Advance(older, first)
	second := r.Start(url)
	r.Advance(older, first, second)

	older.FreezeInTurn(1)
	r.Advance(first, second)
	older.Resume()
	first.FreezeInTurn(2)
	r.Advance(older, second)
	first.Resume()
	older.Kill()
	r.Advance(first, second)
	r.Verify()
}
