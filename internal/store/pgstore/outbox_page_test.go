package pgstore_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// One Outbox serves several queries, whose pages end inside interleaved rows and which sometimes rewind.
func TestOutboxPagesDoNotDependOnEarlierReads(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	store, pool := freshStore(t, pgstore.Config{})
	random := rand.New(rand.NewPCG(1, 2))
	streams := make([]int, 150)
	for i := range streams {
		streams[i] = i/4 + random.IntN(3)
	}
	mustExec(t, pool, `SELECT setval('daybook.log_position', 150)`)
	mustExec(t, pool, `INSERT INTO daybook.events (position, version, id, partition, stream_id, type, data)
	  SELECT n, row_number() OVER (PARTITION BY s ORDER BY n), gen_random_uuid(), s % 3, 's-' || s, 't', ''
	    FROM unnest($1::int[]) WITH ORDINALITY u(s, n)`, streams)
	mustExec(t, pool, `INSERT INTO daybook.outbox (first_position, last_position, partition, topic, key, stream_id, from_version, to_version)
	  SELECT min(position), max(position), partition, 't' || min(position) % 2, stream_id, stream_id, 1, max(version)
	    FROM daybook.events GROUP BY stream_id, partition`)
	const all = protocol.AllPartitions
	queries := []protocol.OutboxQuery{{Partition: all}, {Partition: all, Topic: "t0"}, {Partition: 0}, {Partition: 1}, {Partition: 1, LastPartition: 2}}
	shared, messages := store.Outbox(), 0
	for range 300 {
		q := &queries[random.IntN(len(queries))]
		q.Limit, q.UpTo = 1+random.IntN(6), eventstore.PositionAt(q.After.Ordinal()+1+random.Int64N(6))
		want, err := store.Outbox().ReadPage(t.Context(), *q)
		if err != nil {
			t.Fatal(err)
		}
		got, err := shared.ReadPage(t.Context(), *q)
		if err != nil || got.Through != want.Through || !slices.Equal(formatMessages(got.Messages), formatMessages(want.Messages)) {
			t.Fatalf("%+v: got %q, want %q; error %v", *q, formatMessages(got.Messages), formatMessages(want.Messages), err)
		}
		messages += len(got.Messages)
		if q.After = got.Through; random.IntN(8) == 0 {
			q.After = eventstore.PositionAt(max(q.After.Ordinal()-random.Int64N(12), 0))
		}
	}
	if messages < len(streams) {
		t.Errorf("only %d messages were compared", messages)
	}
}

// A plan that was cached while the tables were empty reads only the rows of its page from a backlog.
func TestOutboxReadsOnlyTheRowsOfItsPage(t *testing.T) {
	t.Parallel()
	for _, prepare := range []string{"SELECT", "VACUUM ANALYZE daybook.outbox, daybook.events"} {
		store, pool := freshStore(t, pgstore.Config{MaxConns: 1, Routes: routes()[:1]})
		mustExec(t, pool, prepare)
		outbox, q := store.Outbox(), protocol.OutboxQuery{Topic: "all", Partition: protocol.AllPartitions, Limit: 5}
		read := func(want int) (entries int) {
			page, err := outbox.ReadPage(t.Context(), q)
			if err != nil || len(page.Messages) != want {
				t.Fatalf("%d messages, want %d; error %v", len(page.Messages), want, err)
			}
			q.After = page.Through
			mustExec(t, store.Pool(), `SELECT pg_stat_force_next_flush()`)
			return queryValue[int](t, store.Pool(), `SELECT sum(idx_tup_read)::int FROM pg_stat_user_indexes WHERE relname ~ '^(outbox|events)_\d'`)
		}
		read(0)
		writes := make([]eventstore.Write, 300)
		for i := range writes {
			writes[i] = eventstore.To(newStream("order"), eventstore.NoStream, newEvent("1"))
		}
		mustAppend(t, store, writes...)
		q.After = eventstore.PositionAt(150)
		if before, after := read(5), read(5); after == before || after-before > 30 {
			t.Errorf("%s: a page of 5 read %d index entries", prepare, after-before)
		}
		if n := queryValue[int](t, pool, `SELECT sum(idx_scan)::int FROM pg_stat_user_indexes WHERE indexrelname ~ '^outbox_\d.*partition'`); n > 0 {
			t.Errorf("%s: %d scans of the partition index by a query for all partitions, want 0", prepare, n)
		}
		if n := queryValue[int](t, store.Pool(), `SELECT custom_plans FROM pg_prepared_statements WHERE statement = $1`, pgstore.Statements("daybook")["outboxTopic"]); n > 0 {
			t.Errorf("%s: got %d custom plans, want 0", prepare, n)
		}
	}
}

// An outbox row covers all events of an append. A page fetches the events of only as many rows as fill it.
func TestOutboxPageOfLargeAppendsFetchesFewEvents(t *testing.T) {
	t.Parallel()
	const appends, eventsPerAppend, limit = 40, 10, 25
	store, _ := freshStore(t, pgstore.Config{MaxConns: 1, Routes: routes()[:1]})
	writes := make([]eventstore.Write, appends)
	for i := range writes {
		events := make([]eventstore.EventData, eventsPerAppend)
		for k := range events {
			events[k] = newEvent("1")
		}
		writes[i] = eventstore.To(newStream("order"), eventstore.NoStream, events...)
	}
	mustAppend(t, store, writes...)
	fetched := func() int {
		mustExec(t, store.Pool(), `SELECT pg_stat_force_next_flush()`)
		return queryValue[int](t, store.Pool(), `SELECT sum(idx_tup_fetch + seq_tup_read)::int FROM pg_stat_user_tables WHERE relname ~ '^events_\d'`)
	}
	before := fetched()
	page, err := store.Outbox().ReadPage(t.Context(), protocol.OutboxQuery{Partition: protocol.AllPartitions, Limit: limit})
	if err != nil || len(page.Messages) != limit || page.Through != page.Messages[limit-1].Position {
		t.Fatalf("%d messages through %s, want %d; error %v", len(page.Messages), page.Through, limit, err)
	}
	if n := fetched() - before; n < limit || n > 2*limit {
		t.Errorf("a page of %d messages fetched %d events", limit, n)
	}
}

// A query by partition key returns exactly the topic's messages with that key, across streams and for any page size.
func TestOutboxFiltersByPartitionKey(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	store, pool := freshStore(t, pgstore.Config{Routes: routes()})
	keys := []string{"order-1", "tenant", "order-2"}
	for i := range 60 {
		key := keys[i%3]
		id := eventstore.NewStreamID("order", fmt.Sprint(i%6))
		if key == "tenant" {
			id.Category = "line"
		}
		mustAppend(t, store, eventstore.Write{Stream: id, Expected: eventstore.AnyVersion, PartitionKey: key, Events: []eventstore.EventData{newEvent("x!"), newEvent("y!")}})
	}
	insertMessage(t, pool, "all", "tenant", "own")
	all := readOutbox(t, store.Outbox(), wholeOutbox)
	for _, key := range append(keys, "unused") {
		for _, topic := range []string{"all", "public"} {
			var want []eventstore.OutboxMessage
			for _, m := range all {
				if m.PartitionKey == key && m.Topic == topic {
					want = append(want, m)
				}
			}
			if want == nil && key != "unused" && topic == "all" {
				t.Errorf("no message has key %q", key)
			}
			for _, limit := range []int{1, 3, 1000} {
				q := protocol.OutboxQuery{Topic: topic, Partition: protocol.PartitionOf(key, 64), PartitionKey: key, Limit: limit}
				if diff := cmp.Diff(formatMessages(want), formatMessages(readOutbox(t, store.Outbox(), q))); diff != "" {
					t.Errorf("%s of %s, %d at a time:\n%s", key, topic, limit, diff)
				}
			}
		}
	}
}
