package projection

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"sync"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/outbox"
)

var (
	crashStrict = strict("crash_strict")
	crashCounts = counts("crash_counts")
)

// letter is a message on its way to another process.
type letter struct {
	Topic, UUID string
	Payload     []byte
	Metadata    message.Metadata
}

// letters are what comes in, for who has subscribed; there is one subscription at a time.
type letters struct{ in chan *message.Message }

func (l letters) read(from io.Reader) {
	lines := bufio.NewScanner(from)
	lines.Buffer(nil, 1<<20)
	for lines.Scan() {
		var one letter
		if json.Unmarshal(lines.Bytes(), &one) != nil {
			continue
		}
		msg := message.NewMessage(one.UUID, one.Payload)
		msg.Metadata = one.Metadata
		select {
		case l.in <- msg:
		default: // nobody takes it
		}
	}
	os.Exit(4) // the test has ended
}

func (l letters) Subscribe(ctx context.Context, _ string) (<-chan *message.Message, error) {
	out := make(chan *message.Message)
	go func() {
		defer close(out)
		for {
			select {
			case msg := <-l.in:
				select {
				case out <- msg:
				case <-ctx.Done():
					return
				}
			case <-ctx.Done():
				return
			}
		}
	}()
	return out, nil
}

func (letters) Close() error { return nil }

// followInChild runs the projection named c.Role on the published stream. Its broker is standard input.
func followInChild(ctx context.Context, c livetest.Worker) error {
	broker := letters{make(chan *message.Message, 1000)}
	go broker.read(os.Stdin)
	s, err := outbox.NewSubscription(c.Store.Outbox(), broker, outbox.SubscriptionConfig{Topic: topicAll, Group: c.Role, Silence: 300 * time.Millisecond})
	if err != nil {
		return err
	}
	run := Config{Lease: c.Lease, BatchSize: c.BatchSize}
	var awake batchTeller
	run.Observer = &awake
	reached := livetest.SignalAt(c.At, awake.tell)
	run.probe = func(place string) {
		if s.Stats().Received > 0 { // visits count from when the broker has brought something
			reached(place)
		}
	}
	var def Definition = crashCounts
	if c.Role == crashStrict.Name {
		def = crashStrict
	}
	r, err := NewRunner(c.Pool, s, run, def)
	if err != nil {
		return err
	}
	fmt.Println("running")
	return r.Run(ctx)
}

// pipes is a broker whose subscribers are processes: each gets every message, or, when they share, one of them does.
// What a process does not take is lost.
type pipes struct {
	shared bool

	mu   sync.Mutex
	to   []chan []byte
	turn int
}

func (p *pipes) Publish(topic string, messages ...*message.Message) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, msg := range messages {
		line, err := json.Marshal(letter{topic, msg.UUID, msg.Payload, msg.Metadata})
		if err != nil {
			return err
		}
		line = append(line, '\n') // once: the subscribers share the bytes
		to := p.to
		if p.shared && len(to) > 0 {
			p.turn++
			to = to[p.turn%len(to):][:1]
		}
		for _, one := range to {
			select {
			case one <- line:
			default:
			}
		}
	}
	return nil
}

func (*pipes) Close() error { return nil }

// join adds a process, until the test ends.
func (p *pipes) join(t *testing.T, stdin io.WriteCloser) {
	lines := make(chan []byte, 1000)
	p.mu.Lock()
	p.to = append(p.to, lines)
	p.mu.Unlock()
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		for line := range lines {
			if _, err := stdin.Write(line); err != nil {
				return // it is dead
			}
		}
		_ = stdin.Close() // the process may be gone
	}()
	t.Cleanup(func() { // after the process was killed, and the relay has ended
		p.mu.Lock()
		p.to = nil
		p.mu.Unlock()
		close(lines)
		<-ended
	})
}

// spawnFollower starts a process that follows the stream that b brings it.
func (w *streamWorld) spawnFollower(t *testing.T, b *pipes, what, at, opts string) *livetest.Process {
	t.Helper()
	return livetest.Spawn(t, livetest.Child{
		DB: w.pool, Role: what, At: at, Options: opts, Input: func(in io.WriteCloser) { b.join(t, in) },
	})
}

// everywhere publishes to several brokers.
type everywhere []message.Publisher

func (e everywhere) Publish(topic string, messages ...*message.Message) error {
	for _, p := range e {
		for _, msg := range messages {
			if err := p.Publish(topic, msg.Copy()); err != nil {
				return err
			}
		}
	}
	return nil
}

func (everywhere) Close() error { return nil }
