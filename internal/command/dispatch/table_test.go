package dispatch

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/command/dispatch/queue"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// step is the command number N, from 1, of a key. Those of type slowStep have a limit.
type (
	step struct {
		Key string
		N   int
	}
	slowStep step
)

// Commands move between memory and the table, and between processes, for every reason: a retry, a limit, a long run, a
// full buffer of their key and a change of leader.
func TestOrderSurvivesEveryWayIntoAndOutOfTheTable(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	const keys, batches, perBatch = 12, 8, 60
	seed := rand.Uint64()
	t.Log("seed", seed)
	random := rand.New(rand.NewPCG(seed, 0))
	f := newFixture(t)
	var mu sync.Mutex
	last, running := map[string]int{}, map[string]bool{}
	handle := func(ctx context.Context, c step) (bus.Reply, error) {
		mu.Lock()
		if running[c.Key] || c.N != last[c.Key]+1 {
			t.Errorf("command %d of key %s started after %d; another is running: %v", c.N, c.Key, last[c.Key], running[c.Key])
		}
		running[c.Key] = true
		dice := random.IntN(100)
		mu.Unlock()
		if dice < 2 {
			select { // long enough for the commands behind it to leave
			case <-time.After(2 * linger):
			case <-ctx.Done():
			}
		}
		mu.Lock()
		defer mu.Unlock()
		if running[c.Key] = false; dice > 90 || ctx.Err() != nil {
			return bus.Reply{}, bus.RetryAfter(time.Duration(dice)*time.Millisecond/10, errDown)
		}
		last[c.Key] = c.N
		return bus.Reply{}, nil
	}
	bus.Handle(f.bus, bus.TypeOf[step]("test.step", bus.Target(func(c step) string { return c.Key }), bus.WithoutKey()), handle)
	bus.Handle(f.bus, bus.TypeOf[slowStep]("test.slow_step", bus.Target(func(c slowStep) string { return c.Key }), bus.WithoutKey(), bus.WithLimit(&bus.Limit{Concurrency: 2})),
		func(ctx context.Context, c slowStep) (bus.Reply, error) { return handle(ctx, step(c)) })

	cfg := Config{Workers: 2, BatchSize: 10, RetryFor: time.Hour, Lease: time.Minute, Logger: slog.New(slog.DiscardHandler)}
	var stops []func() error
	for range 3 {
		stops = append(stops, f.start(f.dispatcher(nil, cfg)))
	}
	sent := map[string]int{}
	for batch := range batches {
		f.sendAll(perBatch, func(int) any {
			mu.Lock()
			defer mu.Unlock()
			key := fmt.Sprint(min(random.IntN(2*keys), keys)) // the last key is hot
			if sent[key]++; random.IntN(10) == 0 {
				return slowStep{key, sent[key]}
			}
			return step{key, sent[key]}
		})
		livetest.Until(t, f.pool, "half of the batch is done", "SELECT count(*) >= $1 FROM daybook.operations WHERE state = 'done'", batch*perBatch+perBatch/2)
		if batch%2 == 1 {
			livetest.Check(t, stops[0]())
			stops = append(stops[1:], f.start(f.dispatcher(nil, cfg)))
		}
	}
	f.awaitDone(batches * perBatch)
	f.awaitCheckpoint()
}

func TestWaitingCommandOutlastsItsOutboxRow(t *testing.T) {
	t.Parallel()
	f, clock := newFixture(t), new(testClock)
	f.failWith(bus.RetryAfter(time.Hour, errDown))
	d := f.dispatcher(nil, Config{RetryClock: clock.now})
	f.start(d)
	first, second := f.send(anything{"a"}), f.send(anything{"a"})
	f.awaitFailures(first, 1)
	f.awaitState(f.send(put{"b", 1}), bus.OperationDone) // its event keeps the end of the log from falling
	f.awaitRows(2)
	livetest.Eventually(t, "the outbox is cleaned", func() bool {
		livetest.Check(t, d.cleanOnce(t.Context()))
		return queryValue[bool](f, "SELECT outbox_cleaned >= (SELECT max(position) FROM daybook.queued_commands) FROM daybook.store")
	})
	f.exec("DELETE FROM daybook.outbox")
	f.failWith(nil)
	clock.advance(time.Hour)
	f.awaitState(first, bus.OperationDone)
	f.awaitState(second, bus.OperationDone)
}

func TestWaitsSurviveAClockThatWasSetBack(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.failWith(bus.RetryAfter(time.Hour, errDown))
	stop := f.start(f.dispatcher(nil, Config{}))
	id := f.send(anything{"a"})
	f.awaitRows(1)
	livetest.Check(t, stop())
	f.exec("UPDATE daybook.queued_commands SET changed_at = now() + interval '1 day', due_at = now() + interval '1 day'")
	f.failWith(nil)
	f.run(Config{})
	f.awaitState(id, bus.OperationDone)
}

func TestEmptyLaneLosesItsRow(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	f := newFixture(t)
	f.failWith(bus.RetryAfter(time.Hour, errDown))
	f.handleProvider(func(context.Context, int) error { return bus.RetryAfter(time.Millisecond, errDown) })
	f.run(Config{Attempts: 2})
	f.send(anything{"a"})
	f.awaitState(f.send(charge{}), bus.OperationFailed)
	livetest.Until(t, f.pool, "only the lane with a command has a row", "SELECT array_agg(type) = '{test.anything}' FROM daybook.command_lanes")
}

// On a slow machine, one commit removes a command of a hung target and releases the next, which has not started.
func TestReleaseKeepsTheTimeThatAHungTargetHasLeft(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.failWith(bus.RetryAfter(time.Hour, errDown))
	d := f.dispatcher(nil, Config{})
	stop := f.start(d)
	f.awaitFailures(f.send(anything{"a"}), 1)
	f.send(anything{"a"})
	f.awaitRows(2)
	livetest.Check(t, stop())
	by := queue.Claimant{ID: uuid.New(), Lease: time.Hour}
	livetest.Exec(t, f.pool, "UPDATE daybook.queued_commands SET claim = $1, claimed_until = now() + interval '1 hour'", by.ID)
	positions := livetest.QueryColumn[int64](t, f.pool, "SELECT position FROM daybook.queued_commands ORDER BY position")

	b, arrivals := &pgx.Batch{}, queue.Arrivals{}
	d.table.Lock(b, d.clock.inTable())
	d.table.Remove(b, by, []queue.Removal{{Position: positions[0], Hung: queue.Hung{Through: positions[1], Left: time.Second}}}, arrivals)
	d.table.Release(b, by, []queue.Release{{State: queue.State{Position: positions[1], Line: queue.Normal}}}, arrivals)
	livetest.Check(t, f.pool.SendBatch(t.Context(), b).Close())

	got := queryValue[string](f, "SELECT concat_ws(' ', hung_through, time_left, claim) FROM daybook.queued_commands")
	if want := fmt.Sprint(positions[1], " 00:00:01"); got != want {
		t.Errorf("got the position, time left and claim %q, want %q", got, want)
	}
}
