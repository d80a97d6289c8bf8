package delivery

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/store/pagesize"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox"
)

func TestSubscriptionBuffersAreLimitedByBytes(t *testing.T) {
	t.Parallel()
	var half item
	half.Data = make([]byte, pagesize.Bytes/2)
	b := newBuffer(1000, (*item).size)
	fast, slow := b.reader(), b.reader()
	for b.tryPut(half) {
	}
	const capacity = 2 * pagesize.BufferBytes / pagesize.Bytes
	if n := b.count(); n != capacity {
		t.Fatalf("the buffer holds %d messages, want %d", n, capacity)
	}
	batch := make([]item, 500)
	for range capacity / 2 {
		if n, _ := fast.take(batch); n != 2 {
			t.Fatalf("a batch has %d messages, want 2", n)
		}
	}
	if !b.tryPut(half) || b.count() > capacity {
		t.Errorf("no room was made for the fast reader: %d messages", b.count())
	}
	if _, overrun := slow.take(batch); !overrun {
		t.Error("the slow reader got no overrun")
	}

	var early reorderBuffer
	now := time.Now()
	for i, want := range []bool{false, true} {
		half.Position = eventstore.PositionAt(int64(i + 1))
		if early.add(half, now); early.due(now, 500) != want {
			t.Errorf("%d early messages: due is not %v", i+1, want)
		}
	}
}

// twoPerPage fails the test if a page has more than two messages.
type twoPerPage struct {
	Rows
	t *testing.T
}

func (r twoPerPage) ReadPage(ctx context.Context, q protocol.OutboxQuery) (protocol.OutboxPage, error) {
	page, err := r.Rows.ReadPage(ctx, q)
	if len(page.Messages) > 2 {
		r.t.Errorf("a page has %d messages", len(page.Messages))
	}
	return page, err
}

func TestRelayAndDirectPagesAreLimitedByBytes(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newRelayFixture(t)
	messages := slices.Repeat([]outbox.Message{{Topic: "t", Key: "k", Type: "saved", Data: make([]byte, pagesize.Bytes/2)}}, 5)
	if err := pgx.BeginFunc(t.Context(), w.pool, func(tx pgx.Tx) error { return outbox.Enqueue(t.Context(), tx, messages...) }); err != nil {
		t.Fatal(err)
	}
	direct, err := NewDirect(w.store.Outbox(), SubscriptionConfig{Topic: "t", Group: "g"})
	if err != nil {
		t.Fatal(err)
	}
	page, err := direct.ReadPage(t.Context(), eventstore.Position{}, eventstore.Filter{PageBytes: pagesize.Bytes}, 500)
	if err != nil || len(page.Events) != 2 {
		t.Errorf("a direct page has %d messages, want 2: %v", len(page.Events), err)
	}
	published := &recordingBroker{}
	relay, err := NewRelay(w.pool, twoPerPage{w.store.Outbox(), t}, published, Config{})
	if err != nil {
		t.Fatal(err)
	}
	livetest.Start(t, relay.Run)
	w.waitPublished()
	if n := checkChains(t, published.all()); n != len(messages) {
		t.Errorf("published %d messages, want %d", n, len(messages))
	}
}
