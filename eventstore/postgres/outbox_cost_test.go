package postgres_test

import (
	"testing"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
)

// An outbox row covers all events of an append. A page fetches the events of only as many rows as fill it.
func TestOutboxPageOfLargeAppendsFetchesFewEvents(t *testing.T) {
	t.Parallel()
	const appends, eventsPerAppend, limit = 40, 10, 25
	store, _ := freshStore(t, postgres.Config{MaxConns: 1, Routes: routes()[:1]})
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
	page, err := store.Outbox().ReadPage(t.Context(), eventstore.OutboxQuery{Partition: eventstore.AllPartitions, Limit: limit})
	if err != nil || len(page.Messages) != limit || page.Through != page.Messages[limit-1].Position {
		t.Fatalf("%d messages through %s, want %d; error %v", len(page.Messages), page.Through, limit, err)
	}
	if n := fetched() - before; n < limit || n > 2*limit {
		t.Errorf("a page of %d messages fetched %d events", limit, n)
	}
}
