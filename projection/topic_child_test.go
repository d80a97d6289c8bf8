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

	"github.com/daybook-go/daybook/internal/messaging/delivery"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

var (
	crashStrict = strictProjection("crash_strict")
	crashCounts = counts("crash_counts")
)

// pipeMessage is a broker message as it is sent through a pipe to a child process.
type pipeMessage struct {
	Topic, UUID string
	Payload     []byte
	Metadata    message.Metadata
}

// pipeSubscriber is a subscriber that delivers the messages from a pipe. It supports one subscription at a time.
type pipeSubscriber struct{ in chan *message.Message }

func (l pipeSubscriber) read(from io.Reader) {
	lines := bufio.NewScanner(from)
	lines.Buffer(nil, 1<<20)
	for lines.Scan() {
		var one pipeMessage
		if json.Unmarshal(lines.Bytes(), &one) != nil {
			continue
		}
		msg := message.NewMessage(one.UUID, one.Payload)
		msg.Metadata = one.Metadata
		select {
		case l.in <- msg:
		default: // drop the message if the buffer is full
		}
	}
	os.Exit(4) // the test has ended
}

func (l pipeSubscriber) Subscribe(ctx context.Context, _ string) (<-chan *message.Message, error) {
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

func (pipeSubscriber) Close() error { return nil }

// followInChild runs the projection named c.Role on a topic, whose messages it reads from standard input.
func followInChild(ctx context.Context, c livetest.Worker) error {
	broker := pipeSubscriber{make(chan *message.Message, 1000)}
	go broker.read(os.Stdin)
	s, err := delivery.NewSubscription(c.Store.Outbox(), broker, delivery.SubscriptionConfig{Topic: topicAll, Group: c.Role, Silence: 300 * time.Millisecond})
	if err != nil {
		return err
	}
	run := Config{Lease: c.Lease, BatchSize: c.BatchSize}
	var reporter batchReporter
	run.Observer = &reporter
	reached := livetest.SignalAt(c.At, reporter.arm)
	run.probe = func(point string) {
		if s.Stats().Received > 0 { // count crash points only after the broker has delivered a message
			reached(point)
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

// pipeBroker is a broker whose subscribers are child processes. Each process gets every message or, if shared is set,
// the processes take turns. Messages that a process does not read are lost.
type pipeBroker struct {
	shared bool

	mu   sync.Mutex
	to   []chan []byte
	turn int
}

func (p *pipeBroker) Publish(topic string, messages ...*message.Message) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, msg := range messages {
		line, err := json.Marshal(pipeMessage{topic, msg.UUID, msg.Payload, msg.Metadata})
		if err != nil {
			return err
		}
		line = append(line, '\n') // before the loop, because the subscribers share the bytes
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

func (*pipeBroker) Close() error { return nil }

// join subscribes a process until the test ends.
func (p *pipeBroker) join(t *testing.T, stdin io.WriteCloser) {
	lines := make(chan []byte, 1000)
	p.mu.Lock()
	p.to = append(p.to, lines)
	p.mu.Unlock()
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		for line := range lines {
			if _, err := stdin.Write(line); err != nil {
				return // the process has exited
			}
		}
		_ = stdin.Close() // the process may be gone
	}()
	t.Cleanup(func() { // runs after the process and the relay have stopped
		p.mu.Lock()
		p.to = nil
		p.mu.Unlock()
		close(lines)
		<-ended
	})
}

// spawnFollower starts a process that receives its messages from b.
func (w *topicFixture) spawnFollower(t *testing.T, b *pipeBroker, role, at, opts string) *livetest.Process {
	t.Helper()
	return livetest.Spawn(t, livetest.Child{
		DB: w.pool, Role: role, At: at, Options: opts, Input: func(in io.WriteCloser) { b.join(t, in) },
	})
}

// multiPublisher publishes to several brokers.
type multiPublisher []message.Publisher

func (e multiPublisher) Publish(topic string, messages ...*message.Message) error {
	for _, p := range e {
		for _, msg := range messages {
			if err := p.Publish(topic, msg.Copy()); err != nil {
				return err
			}
		}
	}
	return nil
}

func (multiPublisher) Close() error { return nil }
