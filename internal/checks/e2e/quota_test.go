package e2e_test

import (
	"context"
	"fmt"
	"log/slog"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/saga"
)

// quotaParty takes 100 ms for a call, and refuses those beyond its quota. Each call travels for distance in each direction.
type quotaParty struct {
	quota                      int64
	distance                   time.Duration
	running, answered, refused atomic.Int64
}

func (p *quotaParty) call() error {
	time.Sleep(p.distance)
	defer time.Sleep(p.distance)
	if p.running.Add(1) > p.quota {
		p.running.Add(-1)
		p.refused.Add(1)
		return errProviderDown
	}
	time.Sleep(100 * time.Millisecond) // the party's latency
	p.running.Add(-1)
	p.answered.Add(1)
	return nil
}

func TestProviderWithAnUndeclaredQuotaServesItsBacklog(t *testing.T) {
	testscale.Long(t)
	for _, c := range []struct {
		feature   string
		quota     int64
		distance  time.Duration
		processes int
	}{
		{"command", 20, 0, 1}, {"command", 20, 5 * time.Millisecond, 2}, {"command", 3, 5 * time.Millisecond, 1},
		{"command", 50, 5 * time.Millisecond, 1}, {"receiver", 20, 5 * time.Millisecond, 1}, {"reactor", 20, 5 * time.Millisecond, 1},
	} {
		t.Run(fmt.Sprintf("%s/quota=%d/processes=%d", c.feature, c.quota, c.processes), func(t *testing.T) {
			pool, party := pgtest.New(t), &quotaParty{quota: c.quota, distance: c.distance}
			var app *daybook.App
			for range c.processes {
				app = daybook.New(pool, daybook.Config{Logger: slog.New(slog.DiscardHandler)})
				t.Cleanup(app.Close)
				apptest.RegisterOrders(app)
				deliver := func(context.Context, string, deliverHook) (bus.Reply, error) { return bus.Reply{}, party.call() }
				switch c.feature {
				case "command":
					daybook.Handle(app, "hook.deliver", deliver, bus.WithoutKey())
				case "receiver":
					daybook.Handle(app, "hook.deliver", deliver, bus.WithoutKey(), byEndpoint)
				case "reactor":
					app.Sagas(saga.CallOn("receipts", apptest.Events, func(context.Context, saga.Event[apptest.Placed], saga.Invocation) error {
						return party.call()
					}))
				}
				apptest.Start(t, app)
			}
			backlog := 320 * (1 + c.quota/10)
			if c.feature == "reactor" {
				placeAtOnce(t, app, int(backlog))
			} else {
				livetest.Check(t, pgx.BeginFunc(t.Context(), pool, func(tx pgx.Tx) (err error) {
					for n := 0; n < int(backlog) && err == nil; n++ {
						_, err = app.WithTx(tx).Enqueue(t.Context(), strconv.Itoa(n), deliverHook{Endpoint: "acme"})
					}
					return err
				}))
			}
			livetest.Eventually(t, "the party has answered every call, or has refused as many", func() bool {
				return party.answered.Load() >= backlog || party.refused.Load() >= backlog
			})
			answered, refused := party.answered.Load(), party.refused.Load()
			t.Logf("the party has refused %d calls, and answered %d of %d", refused, answered, backlog)
			if refused >= backlog {
				t.Error("it has refused as many calls as there are in the backlog")
			}
		})
	}
}
