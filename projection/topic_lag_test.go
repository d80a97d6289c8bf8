package projection

import (
	"testing"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/messaging/delivery"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/internal/worker/consumer"
	"github.com/daybook-go/daybook/internal/worker/progress"
)

func lagQuery(ref consumer.Ref) progress.Query {
	return progress.Query{Schema: ref.Store, Names: []string{ref.Name}, Version: ref.Version, Blocked: true, Lag: progress.Exact}
}

// progressOf reads the stored progress of p, with its exact lag.
func (w *fixture) progressOf(p Named) progress.Consumer {
	w.t.Helper()
	ref := p.ConsumerRef()
	progress.Refresh(w.t.Context(), w.pool, ref.Store, ref.Name)
	found, err := progress.Read(w.t.Context(), w.pool, lagQuery(ref))
	if err != nil || len(found) != 1 || len(found[0].Segments) == 0 {
		w.t.Fatalf("got the progress %+v, %v; want that of %s", found, err, ref)
	}
	return found[0]
}

// Only the messages of the topic that a projection follows count as its lag.
func TestTopicLagCountsOnlyItsMessages(t *testing.T) {
	t.Parallel()
	some, all := removalCounts("of_some"), removalCounts("of_all")
	w := newTopicFixture(t, some, all)
	stopRelay := w.run(w.relay(w.channel, delivery.Config{}))
	s := w.subscription(w.channel, delivery.SubscriptionConfig{Topic: topicSome})
	both := w.subscription(w.channel, delivery.SubscriptionConfig{})
	runners := []*Runner{w.runnerOn(s, Config{}, some), w.runnerOn(both, Config{}, all)}
	type distance struct {
		Applied, Head eventstore.Position
		Behind        int64
		Age           time.Duration
	}
	lag := func(p Named) distance {
		t.Helper()
		c := w.progressOf(p)
		s := c.Slowest()
		return distance{eventstore.PositionAt(s.Checkpoint), eventstore.PositionAt(s.Newest), s.Newest - s.Checkpoint, c.Age(s.Oldest)}
	}
	at := func(token eventstore.Token) eventstore.Position { return token.Marks()[0].Position }
	stopSome, stopAll := w.run(runners[0]), w.run(runners[1])
	w.wait(w.append("s", removed{1}), some, all)
	w.awaitCaughtUp(some.Name) // in all partitions, so that the lag starts at zero
	w.awaitCaughtUp(all.Name)
	stopSome()
	stopAll()
	stopRelay()
	if of := queryValue[string](w.fixture, "SELECT source FROM daybook.consumers WHERE consumer = 'of_some'"); of != "topic "+topicSome {
		t.Fatalf("got source %q, want the topic", of)
	}

	last := at(w.append("s", added{1}, added{2}))
	if l := lag(some); l.Behind != 0 || l.Age != 0 || l.Head != l.Applied {
		t.Errorf("got %+v, want no lag from events of other topics", l)
	}
	if l := lag(all); l.Behind != 2 || l.Age <= 0 || l.Head != last {
		t.Errorf("topic with all events: got %+v, want a lag of 2", l)
	}
	last = at(w.append("s", removed{1}, removed{2}, removed{3}))
	w.append("s", added{1})
	w.exec("UPDATE daybook.outbox SET recorded_at = recorded_at - interval '1 hour' WHERE topic = $1 AND last_position = $2", topicSome, last.Ordinal())
	if l := lag(some); l.Head != last || l.Behind != last.Ordinal()-l.Applied.Ordinal() || l.Age < time.Hour {
		t.Errorf("got %+v, want a lag up to the last message at %s", l, last)
	}
	// The checkpoint may lie inside an outbox row that holds several messages.
	w.exec("UPDATE daybook.segments SET floor = $1 WHERE consumer = 'of_some'", last.Ordinal()-1)
	if l := lag(some); l.Head != last || l.Behind != 1 || l.Age < time.Hour {
		t.Errorf("checkpoint inside a row: got %+v, want a lag of 1", l)
	}
	w.exec("UPDATE daybook.segments SET floor = $1 WHERE consumer = 'of_some'", last.Ordinal())
	if l := lag(some); l.Head != last || l.Behind != 0 || l.Age != 0 {
		t.Errorf("checkpoint at the last message: got %+v, want no lag", l)
	}
	st, err := w.store.Status(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range st.Consumers {
		if late := !c.Oldest.IsZero(); (c.Consumer == "of_some") == late && c.Kind == "projection" {
			t.Errorf("got status %+v, want lag only for of_all", c)
		}
	}
	w.exec("UPDATE daybook.segments SET floor = $1 WHERE consumer = 'of_some'", last.Ordinal()-1)
	if st, err = w.store.Status(t.Context()); err != nil {
		t.Fatal(err)
	}
	for _, c := range st.Consumers {
		if c.Consumer == "of_some" && time.Since(c.Oldest) < time.Hour {
			t.Errorf("got status %+v, want a lag of at least an hour", c)
		}
	}
}

// The lag query uses indexes for a topic too, because it is planned with its arguments.
func TestTopicLagUsesIndexes(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	v := removalCounts("planned_some")
	w := newTopicFixture(t, v)
	w.exec("UPDATE daybook.consumers SET source = 'topic ' || $1::text WHERE consumer = $2", topicSome, v.Name)
	for range 20 {
		events := make([]any, 200)
		for i := range events {
			events[i] = added{1}
		}
		w.append("s", events...)
	}
	w.exec(`INSERT INTO daybook.outbox (first_position, last_position, partition, topic, key, id, type, content_type, headers, data)
		SELECT p, p, 0, CASE WHEN p % 2 = 0 THEN $1 ELSE $2 END, 'k', gen_random_uuid(), 'test', 'text/plain', '', ''
		  FROM (SELECT nextval('daybook.log_position') AS p FROM generate_series(1, 20000)) x`, topicSome, topicAll)
	lagSQL, _ := lagQuery(v.ConsumerRef()).Statement()
	for _, analysed := range []bool{false, true} {
		if analysed {
			w.exec("VACUUM ANALYZE")
		}
		w.exec("UPDATE daybook.segments SET floor = 23990 WHERE consumer = $1", v.Name)
		checkNoSeqScan(t, w.fixture, "lag", lagSQL, "SET LOCAL plan_cache_mode = force_custom_plan", "'planned_some', 1",
			[]string{"store", "consumers", "segments", "checkpoints", "parked"})
	}
}
