package brokertest

import (
	"context"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/daybook-go/daybook/outbox"
)

// witness is a plain subscriber. It sees the broker's deliveries without the repairs of an outbox.Subscription.
type witness struct {
	mu         sync.Mutex
	versions   map[string]map[string]bool // the received versions of each stream
	events     int                        // distinct events
	duplicates int
	reordered  int // events that first arrived out of their stream's order
	skipped    int // placeholders for messages that a relay has blocked
	foreign    int // messages that did not come from a relay
}

// startWitness subscribes a witness. It returns nil if [Clients.Witness] is not set.
func startWitness(t *testing.T, c Clients, address string) *witness {
	t.Helper()
	if c.Witness == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	subscriber, err := Connect(ctx, func() (message.Subscriber, error) { return c.Witness(address) })
	if err != nil {
		t.Fatal(err)
	}
	subscribeCtx, stop := context.WithCancel(context.Background())
	messages, err := Connect(ctx, func() (<-chan *message.Message, error) { return subscriber.Subscribe(subscribeCtx, Topic) })
	if err != nil {
		stop()
		t.Fatal(err)
	}
	w := &witness{versions: map[string]map[string]bool{}}
	var done sync.WaitGroup
	done.Go(func() {
		for subscribeCtx.Err() == nil {
			for m := range messages {
				w.record(m)
				m.Ack()
			}
			// A subscription may end when its connection breaks. The broker stores the position at which it resumes.
			messages, err = Connect(subscribeCtx, func() (<-chan *message.Message, error) { return subscriber.Subscribe(subscribeCtx, Topic) })
			if err != nil {
				return
			}
		}
	})
	t.Cleanup(func() {
		stop()
		done.Wait() // clients must not be closed during a Subscribe
		if err := subscriber.Close(); err != nil {
			t.Errorf("close the witness: %v", err)
		}
	})
	return w
}

func (w *witness) record(m *message.Message) {
	w.mu.Lock()
	defer w.mu.Unlock()
	switch m.Metadata[outbox.HeaderKind] {
	case "head":
		return
	case "event":
	case "skip":
		w.skipped++
		return
	default:
		w.foreign++
		return
	}
	stream, version := m.Metadata[outbox.HeaderSubject], m.Metadata[outbox.HeaderStreamVersion]
	if w.versions[stream] == nil {
		w.versions[stream] = map[string]bool{}
	}
	if w.versions[stream][version] {
		w.duplicates++
		return
	}
	w.versions[stream][version] = true
	w.events++
	if strconv.Itoa(len(w.versions[stream])) != version {
		w.reordered++
	}
}

// verify waits until the witness has received want events, and checks that no message was blocked.
func (w *witness) verify(t *testing.T, want int) {
	t.Helper()
	if w == nil {
		t.Log("the plain subscriber is not checked, because Clients.Witness is not set")
		return
	}
	// The witness may be far behind, so only the time without a new event counts.
	seen := 0
	advanced := time.Now()
	for {
		w.mu.Lock()
		events := w.events
		w.mu.Unlock()
		if events >= want {
			break
		}
		if events > seen {
			seen = events
			advanced = time.Now()
		}
		if time.Since(advanced) > waitTimeout || !sleep(t.Context(), 20*time.Millisecond) {
			t.Errorf("a plain subscriber got %d of %d events, and then none for %v: the broker lost confirmed messages", events, want, waitTimeout)
			break
		}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.skipped > 0 {
		t.Errorf("the relays blocked %d messages, want none: the broker was only unavailable, and every message is valid", w.skipped)
	}
	t.Logf("a plain subscriber got %d events, %d duplicates, %d out of order, %d foreign messages", w.events, w.duplicates, w.reordered, w.foreign)
}
