package delivery

import (
	"fmt"
	"testing"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox"
)

// Before any relay has run, cleanup removes only commands that the dispatcher has processed. The first relay starts
// after them.
func TestCleanupWithoutRelay(t *testing.T) {
	t.Parallel()
	w := newRelayFixture(t)
	w.exec(`INSERT INTO daybook.consumers (consumer, version, kind) VALUES ('commands', 1, 'dispatcher')`)
	w.exec(`INSERT INTO daybook.segments (consumer, version, segment, first_partition, last_partition) VALUES ('commands', 1, 0, 0, 63)`)
	w.exec(`INSERT INTO daybook.subscribers (topic, group_name, consumer, version) VALUES ('commands', 'g', 'commands', 1)`)
	clean := func() int64 {
		t.Helper()
		if _, err := w.store.Outbox().Clean(t.Context(), 100*24*time.Hour); err != nil {
			t.Fatal(err)
		}
		return relayQuery[int64](w, "SELECT outbox_cleaned FROM daybook.store")
	}
	pass := func() int64 {
		head := w.head()
		w.exec("UPDATE daybook.segments SET floor = $1 WHERE consumer = 'commands'", head)
		return head
	}
	w.send(5, "commands", 1)
	if got := clean(); got != 0 {
		t.Errorf("cleaned up to %d before the dispatcher processed any command", got)
	}
	head := pass()
	if got := clean(); got != head {
		t.Errorf("cleaned up to %d, want %d", got, head)
	}
	w.send(1, "mail", 1)
	w.send(5, "commands", 1)
	pass()
	if got := clean(); got != head {
		t.Errorf("cleaned up to %d, beyond a message that waits for a relay at %d", got, head+1)
	}
	if n := relayQuery[int](w, "SELECT count(*) FROM daybook.outbox"); n != 6 {
		t.Errorf("got %d rows, want 6: the message and the commands after it", n)
	}
	b := &recordingBroker{}
	stop := w.start(w.relay(b, Config{}))
	w.waitPublished()
	stop()
	if n := len(b.messages()); n != 6 {
		t.Errorf("the first relay published %d messages, want 6", n)
	}
}

// A Direct reads the messages of its topic and no others.
func TestDirect(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newRelayFixture(t)
	d, err := NewDirect(w.store.Outbox(), SubscriptionConfig{Topic: "t", Group: "g"})
	if err != nil {
		t.Fatal(err)
	}
	if d.Carries() != "topic t" || d.StartsAt() != outbox.AtBeginning {
		t.Errorf("Carries = %q, StartsAt = %d", d.Carries(), d.StartsAt())
	}
	w.send(3, "t", 1)
	w.send(2, "other", 1)
	w.send(1, "t", 2)
	if err := d.Wait(t.Context(), eventstore.Position{}); err != nil {
		t.Fatal(err)
	}
	page, err := d.ReadPage(t.Context(), eventstore.Position{}, eventstore.Filter{}, 100)
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, e := range page.Events {
		got = append(got, string(e.Data))
	}
	if fmt.Sprint(got) != "[1 2 3 1]" {
		t.Errorf("got %v, want [1 2 3 1]", got)
	}
	if _, err := NewDirect(w.store.Outbox(), SubscriptionConfig{}); err == nil {
		t.Error("NewDirect accepted a missing topic")
	}
}
