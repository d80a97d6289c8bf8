package operations

import (
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
)

// outside is all that no operation reaches: the time, other services, and the effects that they have received.
type outside struct {
	mu       sync.Mutex
	time     time.Time
	targets  targets
	repaired map[string]bool
	effects  map[effect][]string // the details of each occurrence
}

type effect struct{ tenant, name string }

// midnight is the first slot of the shop's daily job. The shop's clock moves only when a feature moves it.
// It is ahead of the database's clock, by which the dispatcher judges deadlines.
var midnight = time.Now().UTC().Truncate(day).Add(2 * day)

const day = 24 * time.Hour

func newOutside() *outside {
	return &outside{time: midnight.Add(-time.Hour), repaired: map[string]bool{}, effects: map[effect][]string{}}
}

func (o *outside) now() time.Time {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.time
}

// advanceTo moves the clock to a time after midnight, unless it is later already.
func (o *outside) advanceTo(afterMidnight time.Duration) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if to := midnight.Add(afterMidnight); to.After(o.time) {
		o.time = to
	}
}

// rejects reports whether the other services fail for a text. They do if it starts with "bad", until it is repaired.
func (o *outside) rejects(text string) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return strings.HasPrefix(text, "bad") && !o.repaired[text]
}

func (o *outside) repair(text string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.repaired[text] = true
}

func (o *outside) record(tenant, name, detail string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	e := effect{tenant, name}
	o.effects[e] = append(o.effects[e], detail)
}

// recordFromTransaction is record for a handler that runs in a transaction. Such a handler runs again after a rollback,
// so only a repetition at another stage counts.
func (o *outside) recordFromTransaction(tenant, name, detail string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.effects[effect{tenant, name}] = []string{detail}
}

// noteEffects turns the effects since the previous stage into facts.
func (w *world) noteEffects(stage string) {
	w.outside.mu.Lock()
	defer w.outside.mu.Unlock()
	for e, details := range w.outside.effects {
		i := slices.IndexFunc(w.tenants, func(t *tenant) bool { return t.name == e.tenant })
		slices.Sort(details)
		w.tenants[i].noteAs(stage+"/effects/"+e.name, strings.Join(details, ", "))
	}
	clear(w.outside.effects)
}

// broker keeps one durable queue for each topic, and delivers its messages in order.
type broker struct {
	outside *outside
	mu      sync.Mutex
	queues  map[string][]*message.Message
	changed chan struct{} // closed by the next Publish
}

func newBroker(o *outside) *broker {
	return &broker{outside: o, queues: map[string][]*message.Message{}, changed: make(chan struct{})}
}

func (b *broker) Publish(topic string, messages ...*message.Message) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, m := range messages {
		recordPublished(b.outside, m)
		b.queues[topic] = append(b.queues[topic], m.Copy())
	}
	close(b.changed)
	b.changed = make(chan struct{})
	return nil
}

func (b *broker) Subscribe(ctx context.Context, topic string) (<-chan *message.Message, error) {
	out := make(chan *message.Message)
	go func() {
		defer close(out)
		for ctx.Err() == nil {
			b.deliverNext(ctx, topic, out)
		}
	}()
	return out, nil
}

func (b *broker) deliverNext(ctx context.Context, topic string, out chan<- *message.Message) {
	b.mu.Lock()
	queue := b.queues[topic]
	changed := b.changed
	b.mu.Unlock()
	if len(queue) == 0 {
		select {
		case <-changed:
		case <-ctx.Done():
		}
		return
	}
	m := queue[0].Copy()
	select {
	case out <- m:
	case <-ctx.Done():
	}
	select {
	case <-m.Acked():
		b.mu.Lock()
		defer b.mu.Unlock()
		b.queues[topic] = slices.DeleteFunc(slices.Clone(b.queues[topic]), func(m *message.Message) bool { return m == queue[0] })
	case <-m.Nacked():
	case <-ctx.Done():
	}
}

// backlog returns one of the topics that has an unacknowledged message, or "".
func (b *broker) backlog(topics []string) string {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, topic := range topics {
		if len(b.queues[topic]) > 0 {
			return topic
		}
	}
	return ""
}

func (*broker) Close() error { return nil }
