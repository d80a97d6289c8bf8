package projection

import (
	"context"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/messaging/delivery"
	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox"
)

// uncleanedOutbox keeps the messages that a later version replays.
type uncleanedOutbox struct{ *pgstore.Outbox }

func (uncleanedOutbox) Clean(context.Context, time.Duration) (protocol.CleanReport, error) {
	return protocol.CleanReport{}, nil
}

func TestBrokerSourceRebuildsAndSwitches(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for _, from := range []string{"outbox", "log"} {
		t.Run(from, func(t *testing.T) {
			t.Parallel()
			v1, v2 := counts("brokered"), counts("brokered")
			v2.Version = 2
			f := newTopicFixture(t, v1).traffic()
			var cfg delivery.SubscriptionConfig
			if from == "log" {
				cfg.CatchUp = f.store.Log()
			}
			relay, err := delivery.NewRelay(f.pool, uncleanedOutbox{f.store.Outbox()}, f.channel, delivery.Config{})
			livetest.Check(t, err)
			f.run(relay)
			f.follow(f.subscription(f.channel, cfg), Config{}, v1)
			f.append(40)
			f.install(v2)
			second := f.subscription(f.channel, cfg)
			f.run(f.runnerOn(second, Config{BatchSize: 7}, v2))
			f.append(40)
			f.untilSwitched(v2)
			f.awaitFollowing(second)

			f.exec("UPDATE readmodels.brokered_v2 SET sum = sum + 1")
			livetest.Check(t, versions.Rebuild(t.Context(), f.pool, "daybook", v2.Name))
			f.append(40)
			f.untilSwitched(v2)
			f.append(10)
			f.wait(f.token, v1, v2)
			f.checkRows(v1)
			f.checkRows(v2)
		})
	}
}

func TestBrokerSourceWithACleanedTopicKeepsTheActiveVersion(t *testing.T) {
	t.Parallel()
	v1, v2 := counts("cleaned"), counts("cleaned")
	v2.Version = 2
	f := newTopicFixture(t, v1).traffic()
	f.append(10)
	source := f.subscription(f.channel, delivery.SubscriptionConfig{})
	livetest.Check(t, f.runnerOn(source, Config{}, v1).catchUp(t.Context(), f.token))
	f.exec("INSERT INTO daybook.outbox_topics (topic, cleaned) VALUES ($1, $2) ON CONFLICT (topic) DO UPDATE SET cleaned = $2", topicAll, f.head())
	f.install(v2)
	stopped := mustBe[*StoppedError](t, f.runnerOn(source, Config{}, v2).catchUp(t.Context(), f.token))
	if !strings.Contains(stopped.Reason, "let it read the log") || f.storedBuild(v1).Role != versions.Active {
		t.Errorf("version 1 is %s and the error is %v; want it active and a remedy that names the log", f.storedBuild(v1).Role, stopped)
	}
	f.checkRows(v2)
}

// replayLog records each event, and whether it was replayed.
func replayLog(version int) Projection {
	return Projection{
		Name: "replay_log", Version: version, Events: testEvents, Tables: []string{"replay_log"},
		Setup: func(ctx context.Context, tx pgx.Tx) error {
			_, err := tx.Exec(ctx, "CREATE TABLE replay_log (n bigint PRIMARY KEY, replayed boolean)")
			return err
		},
		Handlers: []Handler{Handle(func(ctx context.Context, _ pgx.Tx, e Event[added]) error {
			Queue(ctx, "INSERT INTO replay_log VALUES ($1, $2)", e.Payload.N, Replaying(ctx))
			return nil
		})},
	}
}

func TestBrokerSourceAtHeadLeavesNoGapInARebuild(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	view := counts("recent")
	w := newTopicFixture(t, view, replayLog(1))
	source := w.subscription(w.channel, delivery.SubscriptionConfig{StartAt: outbox.AtHead})
	for _, n := range []int64{1, 10} { // the first is before the start
		livetest.Check(t, w.runnerOn(source, Config{}, view, replayLog(1)).catchUp(t.Context(), w.append("a", added{n})))
	}
	token := w.append("a", added{100})
	w.install(replayLog(2))
	livetest.Check(t, versions.Rebuild(t.Context(), w.pool, "daybook", view.Name))
	w.run(w.runnerOn(source, Config{}, view, replayLog(2)))
	w.untilSwitched(view)
	w.wait(token, view, replayLog(2))
	live := queryValue[[]int64](w.fixture, "SELECT array_agg(n) FROM readmodels.replay_log WHERE NOT replayed")
	if sum := rowsOf(w.fixture, view)["a"].Sum; sum != 110 || !slices.Equal(live, []int64{100}) {
		t.Errorf("the view has %d and version 2 ran %v live, want 110 and [100]", sum, live)
	}
}

func TestSegmentedPredecessorEndsReplayPerPartition(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	v1, v2 := replayLog(1), replayLog(2)
	v1.Segments, v2.Segments = 6, 2
	f := newTopicFixture(t, v1).traffic()
	f.append(20)
	livetest.Check(t, f.runner(Config{}, v1).catchUp(t.Context(), f.token))
	f.append(40)
	f.exec("UPDATE daybook.segments SET owner = 'slow', expires_at = now() + interval '1 hour' WHERE segment % 2 = 0")
	stop := f.start(f.runner(Config{}, v1))
	livetest.Until(t, f.pool, "half of the segments advance", "SELECT min(floor) >= $1 FROM daybook.segments WHERE segment % 2 = 1", f.head())
	stop()
	f.install(v2)
	livetest.Check(t, f.runner(Config{BatchSize: 7}, v2).catchUp(t.Context(), f.token))
	want := queryValue[[]int64](f.fixture, "SELECT array_agg(n ORDER BY n) FROM replay_log_v1.replay_log")
	got := queryValue[[]int64](f.fixture, "SELECT array_agg(n ORDER BY n) FROM readmodels.replay_log WHERE replayed")
	if all := queryValue[int](f.fixture, "SELECT count(*) FROM readmodels.replay_log"); all != 60 || !slices.Equal(got, want) || len(want) <= 20 || len(want) == 60 {
		t.Errorf("%d events, replayed %v, want 60 and %v", all, got, want)
	}
}

// largestBatch records the largest number of events that one transaction has applied.
type largestBatch struct {
	eventstore.NopObserver
	events atomic.Int64
}

func (o *largestBatch) ObserveBatch(b eventstore.BatchObservation) {
	o.events.Store(max(o.events.Load(), int64(b.Events)))
}

func TestThrottleCanBeLiftedDuringARebuild(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	view := counts("throttled")
	w := newFixture(t, view)
	for range 1000 { // no throttle splits a commit
		w.append("a", added{1})
	}
	view.Version = 2
	w.install(view)
	w.exec("UPDATE daybook.projection_versions SET throttle = 5") // at this rate the rebuild would outlast the test's timeouts
	var largest largestBatch
	w.start(w.runner(Config{Observer: &largest}, view))
	livetest.Until(t, w.pool, "the rebuild advances", "SELECT EXISTS (SELECT FROM readmodels.throttled_v2 WHERE sum > 1)")
	if n := largest.events.Load(); n != 1 {
		t.Errorf("got %d events in one transaction at 5 events per second, want 1", n)
	}
	w.exec("UPDATE daybook.projection_versions SET throttle = 0")
	w.untilSwitched(view)
	if got := rowsOf(w, view)["a"].Sum; got != 1000 {
		t.Errorf("sum %d, want 1000", got)
	}
}

func TestFailedBulkFoldIsRetriedInBatches(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	view := counts("repeated")
	f := newTopicFixture(t, view).traffic()
	f.append(60)
	var failed atomic.Bool
	view.Version = 2
	view.Folds[0] = On(ByStream, func(c count, e Event[added]) count {
		if e.Payload.N == 13 && !failed.Swap(true) {
			panic("once")
		}
		return c.added(e)
	})
	f.install(view)
	// With one attempt the build would stop, unless the failure happens during a bulk fold.
	livetest.Check(t, f.runner(Config{BatchSize: 5, OnFailure: Stop, Attempts: 1}, view).catchUp(t.Context(), f.token))
	f.checkRows(view)
}

func TestSuccessorAppliesParkedEventsLive(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	v1, v2 := replayLog(1), replayLog(2)
	v2.Segments = 2
	w := newFixture(t, v1)
	w.exec("ALTER TABLE replay_log_v1.replay_log ADD CONSTRAINT fails CHECK (n <> 2)")
	w.append("a", added{1}, added{2}, added{3})
	livetest.Check(t, w.runner(Config{Attempts: 1}, v1).catchUp(t.Context(), w.append("b", added{4})))
	w.exec("ALTER TABLE replay_log_v1.replay_log DROP CONSTRAINT fails") // the switch would copy the constraint to version 2
	w.install(v2)
	w.start(w.runner(Config{OnFailure: Stop, Attempts: 1}, v2))
	livetest.Until(t, w.pool, "all events are applied", "SELECT count(*) = 4 FROM readmodels.replay_log")
	if live := queryValue[[]int64](w, "SELECT array_agg(n ORDER BY n) FROM readmodels.replay_log WHERE NOT replayed"); !slices.Equal(live, []int64{1, 2, 3}) {
		t.Errorf("ran %v live, want the parked commit [1 2 3]", live)
	}
}
