package main

import (
	"fmt"
	"math/rand/v2"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/daybook-go/daybook/examples/shared/exampletest"
	"github.com/daybook-go/daybook/outbox"
)

// hostileSeedEnv is the environment variable that makes the program publish through a hostilePublisher with the given
// seed.
const hostileSeedEnv = "LEDGER_TEST_HOSTILE"

// reorderWindow is the number of messages that a hostilePublisher holds back to reorder them.
const reorderWindow = 12

// hostilePublisher acknowledges every message, but drops a tenth, duplicates a tenth and delivers them out of order.
type hostilePublisher struct {
	message.Publisher
	mu   sync.Mutex
	rand *rand.Rand
	held []heldMessage

	lost, duplicated, reordered, delivered int
}

// heldMessage is a message that is waiting for delivery.
type heldMessage struct {
	topic    string
	msg      *message.Message
	sequence int
}

// useHostileBroker installs a hostilePublisher if seed is a number. The returned function prints its fault counts.
func (p *program) useHostileBroker(seed string) (report func()) {
	n, err := strconv.ParseUint(seed, 10, 64)
	if err != nil {
		return func() {}
	}
	h := &hostilePublisher{rand: rand.New(rand.NewPCG(n, 0))}
	p.wrapBroker = func(b broker) broker {
		h.Publisher = b.Publisher
		return broker{h, b.Subscriber}
	}
	return func() {
		h.mu.Lock()
		defer h.mu.Unlock()
		fmt.Fprintf(os.Stderr, "hostile: %d lost, %d duplicated, %d reordered, %d delivered\n", h.lost, h.duplicated, h.reordered, h.delivered)
	}
}

func (h *hostilePublisher) Publish(topic string, messages ...*message.Message) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, msg := range messages {
		l := heldMessage{topic, msg, h.lost + h.delivered + len(h.held)}
		switch chance := h.rand.Float64(); {
		case chance < 0.1:
			h.lost++
			continue
		case chance < 0.2:
			h.duplicated++
			h.held = append(h.held, l)
		}
		h.held = append(h.held, l)
	}
	for len(h.held) > reorderWindow {
		i := h.rand.IntN(len(h.held))
		l := h.held[i]
		h.held[i] = h.held[len(h.held)-1]
		h.held = h.held[:len(h.held)-1]
		for _, other := range h.held {
			if other.sequence < l.sequence {
				h.reordered++
				break
			}
		}
		h.delivered++
		// Publish a copy, because a message can be acknowledged only once.
		if err := h.Publisher.Publish(l.topic, l.msg.Copy()); err != nil {
			return err
		}
	}
	return nil
}

// Despite lost, duplicated and reordered messages, each entry counts once and no consumer restarts.
func TestHostileBroker(t *testing.T) {
	exampletest.Long(t)
	t.Parallel()
	path := longJournal(t)
	for seed := range exampletest.N(20) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			s, pool := newShell(t)
			armed := shell{url: s.url, env: []string{fmt.Sprintf("%s=%d", hostileSeedEnv, seed)}}
			r := armed.run(t, "import", path)
			if r.code != 0 {
				t.Fatalf("import: got exit code %d, want 0:\n%s", r.code, r.stderr)
			}
			var lost, duplicated, reordered, delivered int
			_, last, _ := strings.Cut(r.stderr, "hostile: ")
			if n, err := fmt.Sscanf(last, "%d lost, %d duplicated, %d reordered, %d delivered", &lost, &duplicated, &reordered, &delivered); n != 4 {
				t.Fatalf("%v in\n%s", err, r.stderr)
			}
			t.Logf("%d lost, %d duplicated, %d reordered, %d delivered", lost, duplicated, reordered, delivered)
			if sent := lost + delivered - duplicated; lost < sent/20 || duplicated < sent/20 || reordered < delivered/4 || sent < minEventCount(t, path)/2 {
				t.Errorf("the broker injected too few faults: %d lost, %d duplicated, %d reordered, %d delivered", lost, duplicated, reordered, delivered)
			}
			var restarts int
			const leases = "SELECT coalesce(sum(epoch - 1), -1) FROM daybook.segments JOIN daybook.consumers USING (consumer, version) WHERE state = 'running'"
			if err := pool.QueryRow(t.Context(), leases).Scan(&restarts); err != nil || restarts != 0 {
				t.Errorf("got %d consumer restarts, error %v; want 0:\n%s", restarts, err, r.stderr)
			}
			audit(t, s, pool, path)
		})
	}
}

type headCounter struct {
	message.Publisher
	heads, events atomic.Int64
}

func (c *headCounter) Publish(topic string, messages ...*message.Message) error {
	for _, m := range messages {
		if m.Metadata[outbox.HeaderKind] == string(outbox.KindHead) {
			c.heads.Add(1)
		} else {
			c.events.Add(1)
		}
	}
	return c.Publisher.Publish(topic, messages...)
}

// The relay sends at most one head message per event, however often a busy machine pauses the import.
// outbox.TestHeadCounts checks the limits at fixed rates.
func TestImportSendsFewHeads(t *testing.T) {
	exampletest.Long(t)
	t.Parallel()
	s, _ := newShell(t)
	counter, stderr := &headCounter{}, newOutput()
	p := program{stdout: newOutput(), stderr: stderr, now: time.Now, databaseURL: s.url, wrapBroker: func(b broker) broker {
		counter.Publisher = b.Publisher
		return broker{counter, b.Subscriber}
	}}
	if code := p.run(t.Context(), []string{"import", oneByOne, longJournal(t)}); code != 0 {
		t.Fatalf("exit code %d:\n%s", code, stderr)
	}
	heads, events := counter.heads.Load(), counter.events.Load()
	t.Logf("%d heads for %d events", heads, events)
	if events == 0 || heads > events {
		t.Error("want at most one head per event")
	}
}
