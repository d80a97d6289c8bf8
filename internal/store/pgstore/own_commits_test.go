package pgstore_test

import (
	"context"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/worker/logtail"
	"github.com/daybook-go/daybook/outbox"
)

func TestOwnCommitsReachFollowersWithoutAQuery(t *testing.T) {
	t.Parallel()
	pool, store := newsStore(t, pgstore.Config{})
	ctx, log, at := logtail.Follow(t.Context()), store.Log(), eventstore.Position{}
	topic := followTopic(t, store, "jobs")
	read := func() []eventstore.RecordedEvent {
		page, err := log.ReadPage(ctx, at, eventstore.Filter{}, 100)
		livetest.Check(t, err)
		at = page.Through
		return page.Events
	}
	// create reports whether the events were passed on, so that no reader was told to query.
	create := func(key string, events ...eventstore.EventData) bool {
		w := eventstore.To(eventstore.NewStreamID("order", uuid.NewString()), eventstore.NoStream, events...)
		w.PartitionKey = key
		before := store.WakeUps()
		_, err := store.Append(t.Context(), w)
		livetest.Check(t, err)
		return store.WakeUps() == before
	}
	wantEvents := func(n int) {
		t.Helper()
		stored, err := store.Log().ReadPage(t.Context(), at, eventstore.Filter{}, 100)
		livetest.Check(t, err)
		got := read()
		if diff := cmp.Diff(stored.Events, got, cmp.Comparer(func(a, b eventstore.Position) bool { return a == b }), cmpopts.EquateEmpty()); len(got) != n || diff != "" {
			t.Fatalf("got %d events, want %d (-stored +followed):\n%s", len(got), n, diff)
		}
	}
	// enqueue returns a function that commits a message, and reports whether it was passed on.
	enqueue := func(data string) (commit func() bool) {
		tx, err := pool.Begin(t.Context())
		livetest.Check(t, err)
		t.Cleanup(func() { _ = tx.Rollback(context.Background()) }) // fails after the commit
		m := outbox.Message{ID: uuid.New(), Topic: "jobs", Key: "k", Type: "job", Data: []byte(data)}
		b := &pgx.Batch{}
		livetest.Check(t, outbox.Enqueue(t.Context(), &pgsql.Committing{Tx: tx, Last: b}, m))
		passOn := store.Outbox().ReadBack("jobs")(b, []uuid.UUID{m.ID})
		livetest.Check(t, tx.SendBatch(t.Context(), b).Close())
		return func() bool {
			livetest.Check(t, tx.Commit(t.Context()))
			return passOn != nil && passOn()
		}
	}
	plain := eventstore.EventData{Type: "placed", Metadata: eventstore.Metadata{Headers: map[string]string{}}}
	full := eventstore.EventData{
		Type: "paid", SchemaVersion: 2, ContentType: "text/plain", Data: []byte("x"), Replaces: "charged",
		Metadata: eventstore.Metadata{CorrelationID: "a", CausationID: "b", Actor: "c", Headers: map[string]string{"h": "v"}},
	}
	read()
	create("", plain)
	wantEvents(1)

	for _, key := range []string{"", "customer-1"} {
		if !create(key, plain, full) {
			t.Errorf("the events of a new stream with the key %q were not passed on", key)
		}
		wantEvents(2)
	}
	// Each statement must return the partition key that the stream was created with.
	keyed := eventstore.To(newStream("keyed"), eventstore.NoStream, plain)
	keyed.PartitionKey = "customer-2"
	earlier := newStream("a")
	for i, writes := range [][]eventstore.Write{
		{keyed},
		{eventstore.To(keyed.Stream, eventstore.Exactly(1), full, full)},
		{eventstore.To(keyed.Stream, eventstore.Exactly(3), plain, full)},
		{eventstore.To(earlier, eventstore.NoStream, full), eventstore.To(keyed.Stream, eventstore.AnyVersion, plain)},
		{eventstore.To(keyed.Stream, eventstore.Exactly(6), full, full)},
		{eventstore.To(newStream("other"), eventstore.NoStream, full), eventstore.To(keyed.Stream, eventstore.AnyVersion, plain)},
		{eventstore.To(keyed.Stream, eventstore.Exactly(9), full), eventstore.To(earlier, eventstore.Exactly(1), full)},
	} {
		if i == 4 {
			store.GroupAlways()
		}
		before := store.WakeUps()
		mustAppend(t, store, writes...)
		if store.WakeUps() != before {
			t.Errorf("append %d was not passed on", i)
		}
		wantEvents(min(i+1, 2))
	}
	if !enqueue("small")() {
		t.Error("a message was not passed on")
	}
	topic.want(1)
	if enqueue(strings.Repeat("large", 1000))() {
		t.Error("a message was passed on without its data")
	}
	topic.want(1)

	// An event must not overtake an open transaction, and that transaction's commit must release it.
	commit := enqueue("first")
	if create("", plain) {
		t.Error("an event was passed on beyond an open transaction")
	}
	for range 2 { // the first read may come from the buffer
		wantEvents(0)
	}
	before := store.WakeUps()
	if commit() && store.WakeUps() == before {
		t.Error("no reader was told to look for the event that was held back")
	}
	topic.want(1)
	wantEvents(1)

	// A follower that starts during a commit must read it from the database, because a failover may have lost it.
	commit = enqueue("before a new follower")
	followTopic(t, store, "jobs")
	if commit() {
		t.Error("a message was passed on to a follower that is newer than its transaction")
	}
}
