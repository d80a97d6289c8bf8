package tenants

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/ops/letteradmin"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox/deadletter"
	"github.com/daybook-go/daybook/saga"
)

// A dead letter is discarded on the source during a pause, whose limit then interrupts telling the target.
func TestOverduePauseForgetsNoChange(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pools := shardsPools{"s1": newDatabase(t), "s2": newDatabase(t)}
	cfg := moveConfig(t)
	cfg.MaxMovePause = 4 * time.Second
	cfg.Commands.Timeout = time.Hour
	cfg.Sagas.Attempts = 1
	gate := newMoveGate(t)
	var repaired atomic.Bool
	s, acme := moveStart(t, pools, cfg, func(app *daybook.App) {
		apptest.RegisterOrders(app)
		bus.Handle(app.Bus(), bus.TypeOf[moveEffect]("report", bus.WithoutKey()), func(ctx context.Context, _ moveEffect) (bus.Reply, error) {
			return bus.Reply{}, gate.pass(ctx)
		})
		app.Sagas(saga.NewReactor("gifts", apptest.Events, saga.When(func(saga.Event[apptest.Paid]) (string, apptest.Place) {
			if !repaired.Load() {
				panic("no address")
			}
			return "gift", apptest.Place{Cents: 1}
		})))
	})
	defer gate.open()
	livetest.Check(t, shardsPlace(acme, s, "acme", "1"))
	_, err := s.Send(acme, "1", apptest.Pay{})
	livetest.Check(t, err)
	livetest.Until(t, pools["s1"], "the payment is a dead letter", `SELECT count(*) = 1 FROM daybook.parked WHERE state = 'parked'`)
	repaired.Store(true)
	_, err = s.Enqueue(acme, "1", moveEffect{})
	livetest.Check(t, err)
	<-gate.reached
	livetest.Exec(t, pools["s1"], statesSQL)

	moved := make(chan error, 1)
	go func() { moved <- s.Move(acme, "acme", "s2") }()
	livetest.Until(t, pools["s1"], "the pause waits for the command", `SELECT count(*) > 0 FROM public.states`)
	lock, err := pools["s2"].Begin(t.Context())
	livetest.Check(t, err)
	defer lock.Rollback(t.Context())
	livetest.Exec(t, lock, `LOCK TABLE daybook.carried_events IN EXCLUSIVE MODE`)
	letters, err := letteradmin.New(pools["s1"], deadletter.Config{})
	livetest.Check(t, err)
	_, err = letters.Discard(t.Context(), deadletter.Sequence("saga-gifts", 1, "", "order-acme/1"), deadletter.Options{Actor: "ops", Reason: "test"})
	livetest.Check(t, err)
	gate.open()
	livetest.Until(t, pools["s1"], "the pause reaches its limit", `SELECT count(*) > 1 FROM public.states`)
	livetest.Check(t, lock.Rollback(t.Context()))

	// On a slow machine the other pauses exceed the limit too, and the tenant stays.
	if err := <-moved; err != nil && !strings.Contains(err.Error(), "pauses exceeded their limit") {
		t.Fatal(err)
	}
	livetest.Check(t, s.WaitIdle(acme))
	for shard, pool := range pools {
		if livetest.QueryValue[bool](t, pool, `SELECT EXISTS (SELECT FROM daybook.events WHERE stream_id = 'order-acme/gift')`) {
			t.Errorf("shard %s has applied the discarded event", shard)
		}
	}
}
