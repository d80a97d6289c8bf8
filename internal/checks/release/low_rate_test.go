package release_test

import (
	"path/filepath"
	"testing"

	"github.com/daybook-go/daybook/internal/checks/release"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/internal/testkit/trickletest"
)

// buildReleasedNode is not among [builds], because no quick test needs it.
var buildReleasedNode = buildOnce(release.Commit, "internal/checks/release/nodetest")

// The node that stays takes over the work of the one that stops, so each build serves the token reads of the other.
func TestLowRateInARollingDeployment(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	bin, err := buildReleasedNode()
	livetest.Check(t, err)
	released := filepath.Join(bin, "nodetest")
	trickletest.ForEachLoss(t, func(t *testing.T, loss trickletest.Loss) {
		pool := pgtest.Empty(t)
		url := pgtest.URL(pool)
		r := trickletest.New(t, trickletest.Config{DB: pool, Loss: loss})
		r.StartProgram(0, url, released)
		r.Start(1, url)
		r.Play()
		r.ReadEverywhere()
		r.Stop(0)
		r.Play()
		r.StartProgram(0, url, released)
		r.ReadEverywhere()
		r.Play()
		r.Start(1, url)
		r.Play()
		r.Verify()
	})
}

func TestLowRateWithKills(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	trickletest.ForEachLoss(t, func(t *testing.T, loss trickletest.Loss) {
		pool := pgtest.New(t)
		url := pgtest.URL(pool)
		r := trickletest.New(t, trickletest.Config{DB: pool, Loss: loss, Faults: trickletest.Crashes})
		r.Start(0, url)
		r.Start(1, url)
		for node := range 2 {
			r.Play()
			r.Kill(node)
			r.Play()
			r.Start(node, url)
		}
		r.Play()
		r.Verify()
	})
}
