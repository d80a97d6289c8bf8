package pgstore_test

import (
	"testing"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
)

func TestHeadTokenCoversAllCommits(t *testing.T) {
	t.Parallel()
	store := livetest.Store(t, pgtest.New(t), pgstore.Config{})
	token, err := store.HeadToken(t.Context())
	if err != nil || !token.IsZero() {
		t.Errorf("token of an empty log: %v (%v), want the zero token", token, err)
	}
	written := map[int]eventstore.Position{}
	for _, id := range []string{"a", "b", "c"} {
		r, err := store.Append(t.Context(), eventstore.To(eventstore.NewStreamID("account", id), eventstore.NoStream, eventstore.EventData{Type: "account.opened"}))
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range r.Token.Marks() {
			written[m.Partition] = m.Position
		}
	}
	if token, err = store.HeadToken(t.Context()); err != nil {
		t.Fatal(err)
	}
	if token.Epoch() != store.Epoch() || len(token.Marks()) != store.Partitions() {
		t.Fatalf("token of epoch %s with %d partitions, want %s and %d", token.Epoch(), len(token.Marks()), store.Epoch(), store.Partitions())
	}
	for _, m := range token.Marks() {
		if m.Position.Before(written[m.Partition]) {
			t.Errorf("partition %d: got position %s in the token, want at least %s", m.Partition, m.Position, written[m.Partition])
		}
	}
}

// Mapped messages get their own positions after those of the events. The append's token must cover them too.
func TestTokensCoverMappedMessages(t *testing.T) {
	t.Parallel()
	store, pool := freshStore(t, pgstore.Config{Routes: []eventstore.Route{{
		Topic: "public",
		Map: func(_ eventstore.StreamID, e eventstore.EventData) (eventstore.EventData, error) {
			return eventstore.EventData{Type: "public.happened", Data: e.Data}, nil
		},
	}}})
	check := func(what string, result eventstore.AppendResult) {
		t.Helper()
		for _, m := range result.Token.Marks() {
			last := queryValue[int64](t, pool, `SELECT max(last_position) FROM daybook.outbox WHERE partition = $1`, m.Partition)
			if m.Position.Ordinal() < last {
				t.Errorf("%s: got position %s for partition %d, want at least %d", what, m.Position, m.Partition, last)
			}
		}
	}
	named := func() eventstore.EventData {
		e := newEvent("x")
		e.ID = uuid.New()
		return e
	}
	first := eventstore.To(newStream("order"), eventstore.NoStream, named(), named())
	check("a new stream", mustAppend(t, store, first))
	check("a stream that exists", mustAppend(t, store, eventstore.To(first.Stream, eventstore.Exactly(2), newEvent("y"))))
	check("any version", mustAppend(t, store, eventstore.To(first.Stream, eventstore.AnyVersion, newEvent("z"))))
	check("several streams", mustAppend(t, store,
		eventstore.To(newStream("order"), eventstore.NoStream, newEvent("a")), eventstore.To(newStream("order"), eventstore.NoStream, newEvent("b"))))
	again := mustAppend(t, store, first)
	if !again.Repeated {
		t.Error("the append was not recognised as a duplicate")
	}
	check("a duplicate", again)
}
