package projection

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/messaging/delivery"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

// A projection that stops during shutdown still records the reason and releases its lease, so the next process need not
// wait for the lease to expire.
func TestStopDuringShutdownIsRecorded(t *testing.T) {
	t.Parallel()
	entered, fail := make(chan struct{}), make(chan struct{})
	p := loggingProjection("stopping", func(context.Context, pgx.Tx, Event[added]) error {
		close(entered)
		<-fail
		return errors.New("never")
	})
	w := newTopicFixture(t, p)
	token := w.append("s", added{1})
	r := w.runnerOn(w.subscription(w.channel, delivery.SubscriptionConfig{}), Config{OnFailure: Stop, Attempts: 1, Lease: time.Minute}, p)
	stop := w.run(r)
	<-entered
	tx, err := w.pool.Begin(t.Context()) // its lock delays the recording of the stop
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = tx.Rollback(context.Background()) }() // a no-op after the explicit rollback
	livetest.Exec(t, tx, "SELECT 1 FROM daybook.consumers WHERE consumer = 'stopping' FOR NO KEY UPDATE")
	close(fail)
	w.awaitStopReason(r)
	livetest.Eventually(t, "the worker waits for the lock", func() bool {
		return queryValue[bool](w.fixture, "SELECT EXISTS (SELECT FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock')")
	})
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		stop()
	}()
	select {
	case <-ended:
		t.Error("Run returned before the stop was recorded")
	case <-time.After(100 * time.Millisecond):
	}
	if err := tx.Rollback(t.Context()); err != nil {
		t.Fatal(err)
	}
	<-ended
	if got := queryValue[string](w.fixture, "SELECT owner FROM daybook.segments WHERE consumer = 'stopping'"); got != "" {
		t.Errorf("the lease is still %q", got)
	}
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	stopped := mustBe[*StoppedError](t, NewWaiter(w.pool, WaiterConfig{}).WaitFor(ctx, token, p))
	if stopped.State != "stopped" || stopped.Reason == "" {
		t.Errorf("got %v, want stopped with a reason", stopped)
	}
}
