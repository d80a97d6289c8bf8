package failover

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/projection/projector"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/worker/consumer"
	"github.com/daybook-go/daybook/projection"
)

func TestFailoverWithoutLossNeedsNoAction(t *testing.T) {
	a := newApplication(t)
	standby := a.standby(nil)
	before := a.deposit(20, 1)
	a.disconnect(standby)
	a.promote(standby)

	a.wantTotal(before, 20)
	a.wantTotal(a.deposit(30, 1), 50)
	a.wantTotal(before, 50)
	a.wantReceived(50)
	a.wantLosses(0, 0)
	if h := a.store.Health(t.Context()); !h.Ready {
		t.Errorf("health: %+v", h)
	}
	if defects, err := a.store.Check(t.Context(), 10); err != nil || len(defects) > 0 {
		t.Errorf("check: %v, %v", defects, err)
	}
}

func TestFailoverWithLostCommits(t *testing.T) {
	for name, restart := range map[string]bool{"running process": false, "restarted process": true} {
		t.Run(name, func(t *testing.T) {
			a := newApplication(t)
			standby := a.standby(nil)
			survived := a.deposit(20, 1)
			a.disconnect(standby)
			lost := a.deposit(100, 1000)
			a.wantTotal(lost, 100_020)
			a.wantReceived(120)
			if restart {
				a.stop()
			}
			a.promote(standby)
			if restart {
				a.wantLost(lost)
				a.start()
			}
			head, err := a.store.HeadToken(t.Context())
			check(t, err)
			check(t, a.waitFor(head))

			a.wantTotal(a.deposit(150, 1), 170)
			a.wantTotal(survived, 170)
			a.wantLost(lost)
			a.acceptLoss()
			a.wantReceived(270)
			if !restart {
				a.wantLosses(1, 0)
			}
		})
	}
}

func TestTwoFailovers(t *testing.T) {
	a := newApplication(t)
	survived := a.deposit(10, 1)
	var lost []eventstore.Token
	for round := 1; round <= 2; round++ {
		standby := a.standby(nil)
		a.disconnect(standby)
		lost = append(lost, a.deposit(50, 1000))
		a.wantReceived(60 * round)
		a.promote(standby)
		a.wantTotal(a.deposit(10, 1), int64(10+10*round))
		a.acceptLoss()
	}
	a.wantReceived(130)
	a.wantTotal(survived, 30)
	a.wantLost(lost[0])
	a.wantLost(lost[1])
	a.wantLosses(2, 0)
}

// The second standby knows nothing of the first promotion, and chooses the same timeline number.
func TestSecondFailoverLosesAWholeTimeline(t *testing.T) {
	a := newApplication(t)
	first, second := a.standby(nil), a.standby(nil)
	a.deposit(10, 1)
	a.stop() // so that both standbys end at the same commit
	a.disconnect(first)
	a.disconnect(second)
	a.promote(first)
	a.start()
	lost := a.deposit(50, 1000)
	a.wantReceived(60)
	a.promote(second)

	a.wantTotal(a.deposit(60, 1), 70)
	a.wantLost(lost)
	a.acceptLoss()
	a.wantReceived(120)
}

func TestPointInTimeRecovery(t *testing.T) {
	a := newApplication(t)
	restored := a.standby(map[string]string{"recovery_target_name": "before_mistake"})
	survived := a.deposit(10, 1)
	a.exec(a.primary.Load(), "SELECT pg_create_restore_point('before_mistake')")
	lost := a.deposit(50, 1000)
	a.wantReceived(60)
	a.stop()
	a.await(restored, "pg_is_wal_replay_paused()")
	a.promote(restored)
	check(t, restored.Restart(t.Context()))
	a.start()

	a.wantTotal(a.deposit(60, 1), 70)
	a.wantTotal(survived, 70)
	a.wantLosses(0, 1) // no process has seen the loss
	a.wantLost(lost)
	a.acceptLoss()
	a.wantReceived(120)
}

// delayedLog holds back its first page with events until release is closed.
type delayedLog struct {
	consumer.Source
	once          sync.Once
	read, release chan struct{}
}

func (l *delayedLog) ReadPage(ctx context.Context, after eventstore.Position, f eventstore.Filter, limit int) (protocol.Page, error) {
	page, err := l.Source.ReadPage(ctx, after, f, limit)
	if len(page.Events) > 0 {
		l.once.Do(func() { close(l.read) })
		select {
		case <-l.release:
		case <-ctx.Done():
		}
	}
	return page, err
}

// The worker's lease and checkpoint are the same on both servers.
func TestWorkerCannotCommitLostEventsFromMemory(t *testing.T) {
	a := newApplication(t)
	standby := a.standby(nil)
	view := total("delayed")
	check(t, projector.Install(t.Context(), a.pool, view))
	source := &delayedLog{Source: a.store.Log(), read: make(chan struct{}), release: make(chan struct{})}
	runner, err := projector.NewRunner(a.pool, source, projection.Config{Lease: time.Hour, Logger: a.log}, view)
	check(t, err)
	a.run(runner.Run)
	a.await(standby, "owner <> '' FROM daybook.segments WHERE consumer = 'delayed'")
	a.disconnect(standby)
	a.deposit(1, 1000)
	<-source.read
	a.promote(standby)
	close(source.release)

	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	check(t, projection.NewWaiter(a.pool, projection.WaiterConfig{}).WaitFor(ctx, a.deposit(1, 1), view))
	if got := a.exec(standby, "SELECT cents FROM readmodels.delayed_v1"); got != "1" {
		t.Errorf("the view has %s, want 1", got)
	}
}

// The cached state has the version that the stream reaches again with other events.
func TestCachedStateOfLostEventsIsNotUsed(t *testing.T) {
	a := newApplication(t)
	standby := a.standby(nil)
	a.disconnect(standby)
	a.deposit(10, 1000)
	stale := a.accounts
	a.stop()
	a.promote(standby)
	a.start()
	token := a.deposit(10, 1)
	a.accounts = stale
	a.wantTotal(token, 10)
}

// The lost messages continue the chain from the view's checkpoint, and no new event has replaced them yet.
func TestSubscriptionIgnoresLostMessagesInTheBroker(t *testing.T) {
	a := newApplication(t)
	standby := a.standby(nil)
	a.disconnect(standby)
	a.deposit(20, 1000)
	a.wantReceived(20)
	a.stop()
	a.promote(standby)
	a.start()
	livetest.Eventually(t, "the redelivery", func() bool { return a.subscription.Stats().Received >= 20 })
	a.wantTotal(a.deposit(5, 1), 5)
}
