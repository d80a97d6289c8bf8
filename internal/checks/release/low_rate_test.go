package release_test

import (
	"testing"

	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/internal/testkit/trickletest"
)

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
