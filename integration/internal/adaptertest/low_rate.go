package adaptertest

import (
	"testing"

	"github.com/daybook-go/daybook/eventstore/postgres/postgrestest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/internal/testkit/trickletest"
)

// lowRate publishes from two Apps whose relays are caught up, and restarts one of them.
func lowRate(t *testing.T, open Open, address string) {
	testscale.Long(t)
	trickletest.ForEachLoss(t, func(t *testing.T, loss trickletest.Loss) {
		pool := postgrestest.New(t)
		url := pool.Config().ConnString()
		r := trickletest.New(t, trickletest.Config{DB: pool, Loss: loss, Broker: open.Broker(t, address)})
		r.Start(0, url)
		r.Start(1, url)
		r.Play()
		r.Play()
		r.Start(0, url)
		r.Play()
		r.Verify()
	})
}
