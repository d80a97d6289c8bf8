package commands

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/internal/worker/lease"
)

func (w *world) offers(n int) {
	w.t.Helper()
	livetest.Until(w.t, w.pool, "the number of offers", fmt.Sprintf("SELECT count(*) = %d FROM daybook.command_offers", n))
}

// startOffering runs a leader that has no handler for put and keeps its lease.
func (w *world) startOffering() (stop func() error) {
	b := bus.New(bus.Config{}, bus.Idempotent(w.store))
	bus.HandleAggregate(b, addType, w.tills, func(c add) string { return c.Till }, add.Decide)
	d, err := NewDispatcher(w.pool, Local(w.store.Outbox()), b, Config{Workers: 1, WaitForHandler: time.Hour, Lease: time.Hour})
	livetest.Check(w.t, err)
	d.yielded[putType.Name()] = true
	stop = w.start(d)
	livetest.Eventually(w.t, "it leads", func() bool { return d.worker.Status().State == lease.Running })
	return stop
}

func TestCommandsSpreadOverDispatchers(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newWorld(t)
	g, s := w.gate(), newSender(w)
	for n := range 42 {
		s.put(fmt.Sprint("slow", n%6))
	}
	for range 4 {
		w.run(patient(1))
	}
	g.holds(4)
	close(g.open)
	s.allDone()
	w.caughtUp()
	w.offers(0)
	if n := g.entered.Load(); n != 42 {
		t.Errorf("42 commands ran %d times", n)
	}
}

func TestUnorderedCommandsRunOnAnyFreeWorker(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newWorld(t)
	g := w.gate()
	type unordered struct{ N int }
	bus.Handle(w.bus, bus.TypeOf[unordered]("test.unordered", bus.WithoutKey()), func(ctx context.Context, _ unordered) (bus.Reply, error) {
		w.around(ctx, atDeciding, put{Till: "slow"})
		return bus.Reply{}, nil
	})
	for range 4 {
		w.send(unordered{})
	}
	w.run(patient(2))
	w.run(patient(2))
	g.holds(4)
	close(g.open)
	w.caughtUp()
}

func TestUnknownCommandDelaysOnlyItsKey(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.startOffering()
	w.send(put{"a", 1})
	behind := w.send(add{"a", 2})
	w.ends(w.send(add{"b", 1}), bus.OperationDone)
	w.offers(1)
	w.wantNumbers("a", 0)
	w.run(Config{})
	w.ends(behind, bus.OperationDone)
	w.wantNumbers("a", 2)
}

func TestClaimOutlastsItsLeader(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newWorld(t)
	g := w.gate()
	stop := w.startOffering()
	w.send(put{"slow", 1})
	behind := w.send(add{"slow", 2})
	w.offers(1)
	w.run(patient(2))
	g.holds(1)
	livetest.Check(t, stop())
	w.ends(w.send(add{"a", 1}), bus.OperationDone)
	close(g.open)
	w.ends(behind, bus.OperationDone)
	w.wantNumbers("slow", 2)
	if n := g.entered.Load(); n != 1 {
		t.Errorf("the claimed command ran %d times", n)
	}
}

func TestLostClaimCancelsItsHandler(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newWorld(t)
	g := w.gate()
	w.startOffering()
	w.send(put{"slow", 1})
	w.offers(1)
	w.run(Config{Lease: time.Second, Timeout: time.Hour})
	g.holds(1)
	w.exec("CREATE TABLE seen (token uuid, expires_at timestamptz)")
	livetest.Until(t, w.pool, "the claim is renewed", `WITH noted AS (INSERT INTO seen SELECT token, expires_at FROM daybook.command_offers)
		SELECT EXISTS (SELECT FROM seen a JOIN seen b USING (token) WHERE a.expires_at < b.expires_at)`)
	w.exec("UPDATE daybook.command_offers SET token = gen_random_uuid(), expires_at = now() + interval '1 hour'")
	g.holds(0)
	w.wantNumbers("slow", 0)
}

func TestKilledOrFrozenClaimant(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for _, c := range []struct{ place, how string }{
		{atAppended, "kill"}, {probeReplied, "kill"}, {atDeciding, "stop"}, {probeReplied, "stop"},
	} {
		t.Run(c.place+" "+c.how, func(t *testing.T) {
			t.Parallel()
			w := newWorld(t)
			s := newSender(w)
			w.startOffering()
			for n := range 6 {
				s.put(fmt.Sprint(n % 3))
			}
			w.offers(3)
			p := w.spawn(t, c.place+":1:"+c.how, "1s 20")
			if c.how == "kill" {
				p.Wait()
			} else {
				p.WaitForLine("at " + c.place)
			}
			stop := w.start(w.dispatcher(nil, Config{}))
			s.allDone()
			if c.how == "stop" {
				livetest.Check(t, stop())
				p.Resume()
				s.put("0")
				s.allDone()
			}
		})
	}
}

func TestWithoutOffersTheLeaseIsHandedOver(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newWorld(t)
	w.exec("DROP TABLE daybook.command_offers")
	w.startOffering()
	id := w.send(put{"a", 1})
	livetest.Until(t, w.pool, "the lease is released", "SELECT owner = '' FROM daybook.segments")
	w.run(Config{})
	w.ends(id, bus.OperationDone)
}

func TestUnclaimedCommandYieldsTheLease(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newWorld(t)
	w.send(add{"a", 1})
	w.startOld(time.Hour)
	livetest.Until(t, w.pool, "it is offered under a later lease", "SELECT EXISTS (SELECT FROM daybook.command_offers WHERE epoch > 1)")
}
