package projection

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/messaging/delivery"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// A process that follows a topic is killed just before and just after its commits. Each event is applied exactly once,
// as seen by a waiter in another process.
func TestTopicKilledAtEveryCrashPoint(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newTopicFixture(t, crashStrict, crashCounts)
	w.registerGroup(crashStrict.Name, crashStrict)
	w.registerGroup(crashCounts.Name, crashCounts)
	b := &pipeBroker{}
	w.run(w.relay(b, delivery.Config{}))
	f := w.traffic()
	for _, name := range []string{crashStrict.Name, crashCounts.Name} {
		for _, point := range []string{"applied", "committed"} {
			for visit := range killsPerPoint() {
				t.Logf("%s, %s, visit %d", name, point, visit+1)
				p := w.spawnFollower(t, b, name, fmt.Sprintf("%s:%d:kill", point, visit+1), "300ms 5")
				f.appendUntilClosed("the process exits", p.Done())
			}
		}
		last := w.spawnFollower(t, b, name, "", "300ms 50")
		w.awaitAndCheckChild(f, name)
		last.Kill()
	}
}

// appendUntilClosed keeps appending events until the channel ends is closed.
func (f *traffic) appendUntilClosed(name string, done <-chan struct{}) {
	f.t.Helper()
	livetest.Eventually(f.t, name, func() bool {
		f.append(3)
		select {
		case <-done:
			return true
		case <-time.After(50 * time.Millisecond):
			return false
		}
	})
}

// awaitAndCheckChild waits until the named child projection has caught up, and checks its rows.
func (w *topicFixture) awaitAndCheckChild(f *traffic, name string) {
	w.t.Helper()
	if name == crashStrict.Name {
		w.wait(f.token, crashStrict)
		f.check(crashStrict)
		return
	}
	w.wait(f.token, crashCounts)
	f.checkRows(crashCounts)
}

// A process is frozen in the middle of a batch for twice its lease. Another takes over, and the batch has no effect
// when the first resumes.
func TestTopicFrozenOwnerCannotCommit(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	const lease = time.Second
	for _, name := range []string{crashStrict.Name, crashCounts.Name} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newTopicFixture(t, crashStrict, crashCounts)
			w.registerGroup(crashStrict.Name, crashStrict)
			w.registerGroup(crashCounts.Name, crashCounts)
			b := &pipeBroker{}
			w.run(w.relay(multiPublisher{b, w.channel}, delivery.Config{}))
			f := w.traffic()
			frozen := w.spawnFollower(t, b, name, "applied:2:stop", lease.String()+" 5")
			f.appendUntilLine(frozen, "at applied")
			frozenAt := time.Now()
			var def Definition = crashCounts
			if name == crashStrict.Name {
				def = crashStrict
			}
			w.run(w.runnerOn(w.subscription(w.channel, delivery.SubscriptionConfig{Group: name}), Config{Lease: lease}, def))
			f.append(10)
			w.awaitAndCheckChild(f, name)
			<-time.After(time.Until(frozenAt.Add(2 * lease)))
			frozen.Resume()
			frozen.WaitForLine("awake")
			if got := frozen.WaitForLine(batchLine); got == batchLine+"<nil>" {
				t.Error("the frozen process committed its batch")
			}
			f.append(20)
			w.awaitAndCheckChild(f, name)
		})
	}
}

// appendUntilLine keeps appending events until the process prints line.
func (f *traffic) appendUntilLine(p *livetest.Process, line string) {
	f.t.Helper()
	printed := make(chan struct{})
	go func() {
		defer close(printed)
		p.WaitForLine(line)
	}()
	f.appendUntilClosed("the process prints "+line, printed)
}

// A frozen process resumes before the server has aborted its transaction, and before it notices the takeover. Only the
// fencing token can reject its batch.
func TestTopicOvertakenOwnerIsFenced(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newTopicFixture(t, crashCounts)
	w.registerGroup(crashCounts.Name, crashCounts)
	b := &pipeBroker{}
	w.run(w.relay(multiPublisher{b, w.channel}, delivery.Config{}))
	f := w.traffic()
	frozen := w.spawnFollower(t, b, crashCounts.Name, "applied:2:stop", "5m 5") // no lease expires or is renewed during the test
	f.appendUntilLine(frozen, "at applied")
	if n := w.exec("UPDATE daybook.segments SET expires_at = '-infinity' WHERE consumer = $1", crashCounts.Name); n != 1 {
		t.Fatalf("%d leases expired, want 1", n)
	}
	w.follow(w.subscription(w.channel, delivery.SubscriptionConfig{Group: crashCounts.Name}), Config{}, crashCounts)
	f.append(10)
	w.awaitAndCheckChild(f, crashCounts.Name)
	frozen.Resume()
	frozen.WaitForLine("awake")
	if got := frozen.WaitForLine(batchLine); !strings.Contains(got, "another owner has taken over") || !strings.Contains(got, "DB002") {
		t.Errorf("%s: want the batch rejected by the fencing token", got)
	}
	f.append(20)
	w.awaitAndCheckChild(f, crashCounts.Name)
}

// Two processes share one broker group, so each message reaches only one of them. Both projections still become
// complete, because each reads its missing messages from the outbox.
func TestTopicSharedGroupLosesNoEvent(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newTopicFixture(t, crashStrict, crashCounts)
	w.registerGroup(crashStrict.Name, crashStrict)
	w.registerGroup(crashCounts.Name, crashCounts)
	b := &pipeBroker{shared: true}
	w.run(w.relay(b, delivery.Config{}))
	w.spawnFollower(t, b, crashStrict.Name, "", "10s 50").WaitForLine("running")
	w.spawnFollower(t, b, crashCounts.Name, "", "10s 50").WaitForLine("running")
	f := w.traffic()
	for range 5 {
		f.append(20)
		f.awaitAndCheck(crashStrict, crashCounts)
	}
}

// The relay and the projections recover when PostgreSQL is killed and restarted.
func TestTopicSurvivesPostgresCrash(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	server, pool := livetest.Server(t)
	p, v := strictProjection("survivor"), counts("survivor_view")
	w := openTopicFixture(t, pool, p, v)
	w.run(w.relay(w.channel, delivery.Config{BatchSize: 20}))
	s := w.subscription(w.channel, delivery.SubscriptionConfig{Silence: 300 * time.Millisecond})
	at, crash := make(chan string), atomic.Pointer[string]{}
	w.follow(s, Config{BatchSize: 10, probe: func(point string) {
		if want := crash.Load(); want != nil && *want == point && crash.CompareAndSwap(want, nil) {
			at <- point
			<-at // the server is gone
		}
	}}, p, v)
	f := w.traffic()
	f.append(10)
	f.awaitAndCheck(p, v)
	// The crash may undo progress that the workers in this process still remember. Wait through a separate pool, which
	// makes the waiter query the database.
	elsewhere, err := pgxpool.New(t.Context(), server.URL())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(elsewhere.Close)
	for _, point := range []string{"applied", "committed", "applied"} {
		crash.Store(&point)
		f.append(60)
		<-at
		if err := server.Kill(); err != nil {
			t.Fatal(err)
		}
		at <- ""
		if err := server.Restart(t.Context()); err != nil {
			t.Fatal(err)
		}
		livetest.Eventually(t, "the database is back", func() bool { return pool.Ping(t.Context()) == nil })
		pool.Reset()
		elsewhere.Reset()
		if err := NewWaiter(elsewhere, WaiterConfig{}).WaitFor(t.Context(), f.token, p, v); err != nil {
			t.Fatal(err)
		}
		f.awaitAndCheck(p, v)
	}
	f.append(30)
	f.awaitAndCheck(p, v)
}
