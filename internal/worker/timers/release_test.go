package timers_test

import (
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/worker/timers"
)

func TestReleaseDuringRenewalIsNotLost(t *testing.T) {
	t.Parallel()
	pool := newPool(t)
	// Only a renewal keeps the token. The trigger blocks the renewal, with its row locked, until the gate transaction
	// ends.
	execute(t, pool, `CREATE FUNCTION hold() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_advisory_xact_lock(1); RETURN NEW; END'`)
	execute(t, pool, `CREATE TRIGGER hold BEFORE UPDATE ON daybook.timers FOR EACH ROW WHEN (OLD.token = NEW.token) EXECUTE FUNCTION hold()`)
	gate, err := pool.Begin(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = gate.Rollback(context.Background()) }()
	execute(t, gate, `SELECT pg_advisory_xact_lock(1)`)
	setMany(t, pool, queue, "t", 1, "'2030-01-01Z'::timestamptz")

	ctx, stop := context.WithTimeout(t.Context(), testTimeout)
	var running sync.WaitGroup
	defer running.Wait()
	defer stop()
	clock, calls := &fakeClock{now: epoch}, make(chan []timers.Timer, 2)
	cfg := timers.Config{Schema: schema, Queue: queue, Lease: 10 * time.Minute, Poll: 10 * time.Millisecond, Workers: 2, Clock: clock.time}
	r, err := timers.NewRunner(cfg, func(_ context.Context, due []timers.Timer) error {
		calls <- due
		<-ctx.Done()
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	running.Go(func() { _ = r.Run(ctx, pool) })
	next := func() []timers.Timer {
		livetest.Eventually(t, "the handler is called", func() bool { return len(calls) > 0 })
		return <-calls
	}
	due := next()
	clock.step(5 * time.Minute)
	livetest.Eventually(t, "the renewal holds the row", func() bool {
		return queryValue[bool](t, pool, `SELECT EXISTS (SELECT FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'advisory')`)
	})

	brief, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
	defer cancel()
	if err := r.Release(brief, pool, due); !errors.Is(err, context.DeadlineExceeded) {
		t.Fatalf("Release during a renewal returned %v, want it to wait", err)
	}
	if err := errors.Join(gate.Rollback(ctx), r.Release(ctx, pool, due)); err != nil {
		t.Fatal(err)
	}
	if again := next()[0]; !again.Visible.Equal(epoch) || again.Attempts != 0 {
		t.Errorf("claimed again as %+v, want it unchanged", again)
	}
}
