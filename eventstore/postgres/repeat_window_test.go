package postgres_test

import (
	"slices"
	"testing"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
)

func TestRetryLeavesTheCallersTransactionUsable(t *testing.T) {
	t.Parallel()
	store, pool := freshStore(t, postgres.Config{Routes: []eventstore.Route{{Topic: "t"}}})
	w := eventstore.To(newStream("s"), eventstore.AnyVersion, eventWithID("first"))
	mustAppend(t, store, w)
	tx := beginTx(t, pool)
	if !mustAppend(t, store.WithTx(tx), w).Repeated {
		t.Error("the retry was not recognised")
	}
	mustAppend(t, store.WithTx(tx), eventstore.To(w.Stream, eventstore.Exactly(1), newEvent("second")))
	mustCommit(t, tx)
	if got := dataOf(streamEvents(t, store, w.Stream)); !slices.Equal(got, []string{"first", "second"}) {
		t.Errorf("got events %q, want first, second", got)
	}
	if n := queryValue[int](t, pool, `SELECT count(*) FROM daybook.outbox`); n != 2 {
		t.Errorf("%d outbox rows, want 2", n)
	}
}
