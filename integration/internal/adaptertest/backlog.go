package adaptertest

import (
	"bytes"
	"maps"
	"slices"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres/postgrestest"
	"github.com/daybook-go/daybook/internal/messaging/delivery"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/outbox"
)

// Backlog is a store whose events wait for a relay on the topic orders.
type Backlog struct {
	t       *testing.T
	pool    *pgxpool.Pool
	store   *pgstore.Store
	events  int
	valid   map[string]int // by stream
	refused int
}

// NewBacklog returns an empty backlog.
func NewBacklog(t *testing.T) *Backlog {
	pool := postgrestest.New(t)
	store := livetest.Store(t, pool, pgstore.Config{Routes: []eventstore.Route{{Topic: "orders"}}})
	return &Backlog{t: t, pool: pool, store: store, valid: map[string]int{}}
}

// Append adds n events of size bytes, which must reach the broker.
func (b *Backlog) Append(stream string, n, size int) {
	b.append(stream, n, size)
	b.valid[stream] += n
}

// AppendRefused ends a stream with an event that must become a dead letter, and with three that must wait behind it.
func (b *Backlog) AppendRefused(stream string, size int) {
	b.append(stream, 1, size)
	b.append(stream, 3, 1)
	b.refused++
}

func (b *Backlog) append(stream string, n, size int) {
	event := eventstore.EventData{Type: "noted", ContentType: "text/plain", Data: bytes.Repeat([]byte("x"), size)}
	for events := range slices.Chunk(slices.Repeat([]eventstore.EventData{event}, n), 100) {
		_, err := b.store.Append(b.t.Context(), eventstore.To(eventstore.NewStreamID("order", stream), eventstore.AnyVersion, events...))
		check(b.t, err)
	}
	b.events += n
}

// Publish runs a default relay. It checks that each valid event arrives once and in order, and that no other does.
func (b *Backlog) Publish(to outbox.Broker) {
	t := b.t
	relay, err := delivery.NewRelay(b.pool, b.store.Outbox(), to, delivery.Config{})
	check(t, err)
	defer livetest.Start(t, relay.Run)()
	livetest.Until(t, b.pool, "the backlog is published", "SELECT coalesce(min(floor), 0) >= (SELECT max(position) FROM daybook.events) FROM daybook.segments")
	if n := livetest.QueryValue[int](t, b.pool, "SELECT count(*) FROM daybook.letters"); n != b.refused {
		t.Fatalf("got %d dead letters, want %d", n, b.refused)
	}
	messages := Subscribe(t, to.Durable("check"), "orders")
	versions := map[string]int{}
	for range b.events { // a blocked event has a skip marker
		msg := Next(t, messages)
		msg.Ack()
		got, err := outbox.Decode(msg)
		check(t, err)
		if got.Kind != outbox.KindEvent {
			continue
		}
		versions[got.Stream.ID]++
		if want := versions[got.Stream.ID]; int(got.Version) != want {
			t.Fatalf("got version %d of %s, want %d", got.Version, got.Stream, want)
		}
	}
	if !maps.Equal(versions, b.valid) {
		t.Errorf("the streams have reached %v, want %v", versions, b.valid)
	}
}
