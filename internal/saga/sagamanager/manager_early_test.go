package sagamanager

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/internal/worker/consumer"
)

// failingStart is a script whose start events fail while failing is set.
type failingStart struct {
	*scripted
	failing atomic.Bool
}

func (m *failingStart) Parts() (flow.Parts, error) { return flow.Parts{Machine: m}, nil }

func (m *failingStart) Begin(ctx context.Context, prep flow.Preparer, ref flow.Ref, in flow.Input) (*flow.Instance, flow.Effects, error) {
	if m.failing.Load() {
		return nil, flow.Effects{}, errScript
	}
	return m.scripted.Begin(ctx, prep, ref, in)
}

func newFailingStartFixture(t *testing.T) (*scriptFixture, *failingStart) {
	m := &failingStart{scripted: script(1)}
	m.failing.Store(true)
	return newScriptFixture(t, m), m
}

// retryForever keeps a failing event blocked until it succeeds.
func retryForever() Config {
	cfg := fastConfig()
	cfg.Attempts = 1 << 20
	return cfg
}

// awaitCheckpoint waits until the saga has applied or blocked every event.
func (w *scriptFixture) awaitCheckpoint() {
	w.t.Helper()
	w.awaitValue("the checkpoint", "true",
		"SELECT (floor >= (SELECT max(position) FROM daybook.events))::text FROM daybook.segments WHERE consumer = 'saga-script'")
}

const countInputs = "SELECT count(*)::text FROM daybook.saga_inputs"

func TestKeyedEventsWaitForABlockedStart(t *testing.T) {
	t.Parallel()
	w, m := newFailingStartFixture(t)
	w.poke("x", "send premature")
	w.open("x")
	w.poke("x", "send first") // in the batch that blocks the start event
	w.start(w.manager(retryForever(), m))
	w.awaitCheckpoint()
	w.poke("x", "send second")
	w.awaitCheckpoint()

	m.failing.Store(false)
	w.awaitInputs("x", 1, "opened; poked; poked")
	mustEqual(t, w.sent(), []string{"first 1", "second 1"})
}

func TestKeyedEventsOfSeveralPagesArriveInOrder(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w, m := newFailingStartFixture(t)
	var events []any
	var want []string
	for i := range 250 {
		events, want = append(events, poked{"x", []string{fmt.Sprint("send ", i)}}), append(want, fmt.Sprint(i, " 1"))
	}
	w.open("x")
	w.append("pokes", uuid.Nil, events...)
	w.start(w.manager(retryForever(), m))
	w.awaitCheckpoint()

	m.failing.Store(false)
	w.awaitValue("the blocked keys", "0", "SELECT count(*)::text FROM daybook.parked")
	mustEqual(t, w.sent(), want)
	mustEqual(t, w.queryText(countInputs), "0")
}

func TestKeyedEventsWaitForTheNextRun(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for name, c := range map[string]struct{ op, want string }{
		"ignored by the ended run": {"none", "opened; poked; poked"},
		"used by the ended run":    {"send refund", "opened; poked"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m := &failingStart{scripted: script(1)}
			w := newScriptFixture(t, m)
			w.start(w.manager(retryForever(), m))
			w.open("x")
			w.awaitInputs("x", 1, "opened")
			m.failing.Store(true)
			w.open("other") // blocked, so that the events below may overtake a start event
			w.poke("x", "complete")
			w.awaitInputs("x", 1, "opened; poked")
			w.open("x")
			w.poke("x", c.op)
			w.awaitCheckpoint()

			m.failing.Store(false)
			w.awaitValue("the second run", "2", "SELECT max(run)::text FROM daybook.sagas")
			w.poke("x", "send last")
			w.awaitValue("the last event", "1", "SELECT count(*)::text FROM sent WHERE step = 'last'")
			mustEqual(t, w.inputs("x", 2), c.want)
		})
	}
}

func TestBlockedStartsOfOneKeyFollowLogOrder(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for name, c := range map[string]struct {
		firstOp string
		want    []string
	}{
		"the first run has ended": {"complete", []string{"opened; poked; poked", "opened; poked"}},
		"the first run is active": {"none", []string{"opened; poked; poked", ""}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w, m := newFailingStartFixture(t)
			w.start(w.manager(retryForever(), m))
			w.open("x")
			w.poke("x", c.firstOp)
			w.open("x")
			w.poke("x", "complete")
			w.awaitCheckpoint()

			m.failing.Store(false)
			w.awaitValue("the blocked keys", "0", "SELECT count(*)::text FROM daybook.parked")
			mustEqual(t, []string{w.inputs("x", 1), w.inputs("x", 2)}, c.want)
		})
	}
}

func TestLateDuplicateStartIsIgnored(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	m := script(1)
	w := newScriptFixture(t, m)
	w.exec("ALTER TABLE sent ADD CONSTRAINT blocks CHECK (step <> 'blocker')")
	w.start(w.manager(retryForever(), m))
	w.open("x")
	w.open("other")
	w.append("x", uuid.Nil, poked{"other", []string{"send blocker"}})
	w.open("x") // waits behind the event that fails
	w.poke("x", "complete")
	w.awaitInputs("x", 1, "opened; poked")

	w.exec("ALTER TABLE sent DROP CONSTRAINT blocks")
	w.awaitValue("the blocked keys", "0", "SELECT count(*)::text FROM daybook.parked")
	mustEqual(t, w.inputs("x", 2), "")
	w.open("x")
	w.awaitInputs("x", 2, "opened")
}

func TestFailingEarlyEventMakesItsInstanceStuck(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w, m := newFailingStartFixture(t)
	stop := w.start(w.manager(retryForever(), m))
	w.open("x", "send start")
	w.poke("x", "send first")
	w.poke("x", "panic")
	w.poke("x", "send last")
	w.awaitCheckpoint()
	stop()

	m.failing.Store(false)
	w.start(w.manager(fastConfig(), m))
	w.awaitValue("the stuck reason", "dead_letter 2", "SELECT stuck || ' ' || held FROM daybook.sagas")
	mustEqual(t, w.queryText("SELECT count(*)::text FROM daybook.parked"), "0")
	w.awaitPlan(w.plan("skip", "", "", "x"))
	w.awaitInputs("x", 1, "opened; poked; poked")
	mustEqual(t, w.sent(), []string{"start 1", "first 1", "last 1"})
}

func TestEarlyEventsAreStoredOnlyWhileAStartCanFollow(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w, m := newFailingStartFixture(t)
	stop := w.start(w.manager(retryForever(), m))
	w.poke("unknown")
	w.awaitCheckpoint()
	mustEqual(t, w.queryText(countInputs), "0")
	w.open("x")
	w.poke("x")
	w.poke("unknown")
	w.awaitCheckpoint()
	stop()

	// A manager cleans up when it starts. It may delete only the event that precedes the blocked one.
	w.exec("INSERT INTO daybook.saga_inputs (saga, key, run, input, kind, body) OVERRIDING SYSTEM VALUE VALUES ('script', 'old', 0, 1, 'event', '')")
	stop = w.start(w.manager(retryForever(), m))
	w.awaitValue("the early events", "unknown x", "SELECT string_agg(key, ' ' ORDER BY key) FROM daybook.saga_inputs")
	m.failing.Store(false)
	w.awaitInputs("x", 1, "opened; poked")
	w.awaitValue("the blocked keys", "0", "SELECT count(*)::text FROM daybook.parked")
	stop()

	w.start(w.manager(retryForever(), m))
	w.awaitValue("the early events", "0", countInputs)
}

// scriptedBroker is a stream that delivers fixed batches, in another order than the log's.
type scriptedBroker struct {
	*pgstore.Log
	batches []consumer.Batch
}

func (*scriptedBroker) Carries() string { return "" }
func (*scriptedBroker) Close()          {}

func (b *scriptedBroker) Follow(_ context.Context, f consumer.Follower) (consumer.Feed, error) {
	unapplied := slices.DeleteFunc(slices.Clone(b.batches), func(batch consumer.Batch) bool {
		first := batch.Events[0]
		return !first.Position.After(f.Applied.At(first.Partition))
	})
	return &scriptedBroker{batches: unapplied}, nil
}

func (b *scriptedBroker) Next(ctx context.Context, _ time.Time) (consumer.Batch, error) {
	if len(b.batches) == 0 {
		<-ctx.Done()
		return consumer.Batch{}, ctx.Err()
	}
	batch := b.batches[0]
	b.batches = b.batches[1:]
	return batch, nil
}

func TestKeyedEventsWaitForAStartThatABrokerDelays(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for name, batches := range map[string][][]int{ // indexes of the events
		"separate batches":         {{1}, {0}, {2}},
		"one batch":                {{1, 0, 2}},
		"start with a later event": {{1}, {0, 2}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newScriptFixture(t, script(1))
			w.open("x")
			w.poke("x", "send first")
			w.poke("x", "send second")
			var events []eventstore.RecordedEvent
			for e, err := range w.store.ReadAll(t.Context(), eventstore.Position{}, eventstore.Filter{}) {
				livetest.Check(t, err)
				events = append(events, e)
			}
			if events[0].Partition == events[1].Partition {
				t.Fatal("the streams share a partition, so a broker cannot reorder them")
			}
			broker := &scriptedBroker{Log: w.store.Log()}
			for _, indexes := range batches {
				var batch consumer.Batch
				for _, i := range indexes {
					e := events[i]
					batch.Events = append(batch.Events, e)
					batch.Marks = slices.DeleteFunc(batch.Marks, func(m eventstore.Mark) bool { return m.Partition == e.Partition })
					batch.Marks = append(batch.Marks, eventstore.Mark{Partition: e.Partition, Position: e.Position})
				}
				broker.batches = append(broker.batches, batch)
			}
			m, err := newTestManager(w.pool, broker, w.sender, fastConfig(), script(1))
			livetest.Check(t, err)
			w.start(m)
			w.awaitInputs("x", 1, "opened; poked; poked")
			mustEqual(t, w.sent(), []string{"first 1", "second 1"})
		})
	}
}
