package dispatch

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/messaging/delivery"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/internal/worker/lease"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/outbox/commands"
)

// brokerSource returns a subscription to Topic on an in-process broker, and runs a relay that publishes to it.
func (f *fixture) brokerSource() Source {
	f.t.Helper()
	channel := gochannel.NewGoChannel(gochannel.Config{BlockPublishUntilSubscriberAck: true}, nil)
	relay, err := delivery.NewRelay(f.pool, f.store.Outbox(), channel, delivery.Config{})
	if err != nil {
		f.t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() {
		if err := relay.Run(ctx); err != nil {
			f.t.Error(err)
		}
	})
	f.t.Cleanup(func() {
		cancel()
		running.Wait()
		if err := channel.Close(); err != nil {
			f.t.Error(err)
		}
	})
	s, err := delivery.NewSubscription(f.store.Outbox(), channel, delivery.SubscriptionConfig{Topic: commands.Topic, Group: "broker"})
	if err != nil {
		f.t.Fatal(err)
	}
	return s
}

// The dispatcher alternates between the local source and a broker while commands arrive. Each takes effect once and in
// order.
func TestSwitchingSources(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	f := newFixture(t)
	s := newSender(f)
	published := f.brokerSource()
	stopped := make(chan struct{})
	var sending sync.WaitGroup
	sending.Go(func() {
		pace := time.NewTicker(5 * time.Millisecond) // limits the number of commands that the test must check
		defer pace.Stop()
		for n := 0; ; n++ {
			select {
			case <-stopped:
				return
			case <-pace.C:
				s.put(fmt.Sprint(n % 7))
			}
		}
	})
	countFinished := func() int {
		return queryValue[int](f, "SELECT count(*) FROM daybook.operations WHERE finished_at IS NOT NULL")
	}
	for turn := range 6 {
		source := published
		if turn%2 == 0 {
			source = Local(f.store.Outbox())
		}
		before := countFinished()
		stop := f.start(f.dispatcher(source, Config{BatchSize: 10}))
		livetest.Eventually(t, "more commands finish", func() bool { return countFinished() > before+20 })
		if err := stop(); err != nil {
			t.Fatal(err)
		}
	}
	close(stopped)
	sending.Wait()
	if got := queryValue[string](f, "SELECT source FROM daybook.consumers WHERE consumer = 'commands'"); got != "topic commands" {
		t.Errorf("the consumer's source is %q, want topic commands", got)
	}
	if stats := published.(*delivery.Subscription).Stats(); stats.Received == 0 {
		t.Error("nothing came through the broker")
	}
	f.start(f.dispatcher(published, Config{}))
	s.wantAllDone()
}

func TestNewDispatcherRejectsLossySources(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	s, err := delivery.NewDirect(f.store.Outbox(), delivery.SubscriptionConfig{Topic: commands.Topic, Group: "g", StartAt: outbox.AtHead})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := NewDispatcher(f.pool, s, f.bus, Config{}); err == nil || !strings.Contains(err.Error(), "the source") {
		t.Errorf("got %v, want an error about the source", err)
	}
}

// Of several dispatchers with different sources, one holds the lease. When it stops, another takes over.
func TestOneDispatcherLeads(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	const testLease = time.Hour // only a release lets another dispatcher take over
	f := newFixture(t)
	s := newSender(f)
	var peak, running atomic.Int32
	f.onPut(func(_ context.Context, point string, c put) {
		if point == atDeciding {
			if n := running.Add(1); n > peak.Load() {
				peak.Store(n)
			}
			<-time.After(time.Millisecond)
			running.Add(-1)
		}
	})
	published := f.brokerSource()
	var all []*Dispatcher
	var stops []func() error
	for n := range 4 {
		source := published
		if n%2 == 0 {
			source = Local(f.store.Outbox())
		}
		d := f.dispatcher(source, Config{Lease: testLease, Workers: 1})
		all, stops = append(all, d), append(stops, f.start(d))
	}
	for n := range 100 {
		s.put(fmt.Sprint(n % 10))
	}
	s.wantAllDone()
	if n := peak.Load(); n < 1 || n > 4 {
		t.Errorf("%d commands ran at once on four dispatchers with one worker each", n)
	}
	findLeader := func() (at int) {
		at = -1
		for n, d := range all {
			h := d.Health(t.Context())
			switch h.State {
			case string(lease.Running):
				at = n
			case string(lease.Standby), "not running":
			default:
				t.Errorf("dispatcher %d has the unexpected health %+v", n, h)
			}
		}
		return at
	}
	first := findLeader()
	if first < 0 {
		t.Fatal("no dispatcher holds the lease")
	}
	if err := stops[first](); err != nil {
		t.Fatal(err)
	}
	s.put("0")
	s.wantAllDone()
	if next := findLeader(); next == first || next < 0 {
		t.Errorf("the leader is %d, want another dispatcher", next)
	}
}

// Run fails while another call is active, and works again after that call has returned.
func TestRunRejectsConcurrentCall(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	f := newFixture(t)
	d := f.dispatcher(nil, Config{})
	if h := d.Health(t.Context()); h.Ready || h.State != "not running" {
		t.Errorf("health before Run is %+v", h)
	}
	stop := f.start(d)
	f.awaitState(f.send(add{"a", 1}), bus.OperationDone)
	if err := d.Run(t.Context()); err == nil {
		t.Error("a concurrent Run succeeded, want an error")
	}
	if err := stop(); err != nil {
		t.Fatal(err)
	}
	f.start(d)
	f.awaitState(f.send(add{"a", 2}), bus.OperationDone)
	f.wantNumbers("a", 2)
}
