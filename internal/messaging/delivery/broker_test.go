package delivery

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/messaging/broker"
	"github.com/daybook-go/daybook/internal/messaging/subscribe"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/worker/report"
	"github.com/daybook-go/daybook/outbox"
)

// scriptedDriver gives each subscription one message of each of scriptedKinds, and then waits for a cut. It never
// confirms a message.
type scriptedDriver struct {
	down atomic.Bool
	cut  chan struct{}
}

var scriptedKinds = []outbox.Kind{outbox.KindHead, outbox.KindSkip, outbox.KindEvent}

func newScriptedBroker(t *testing.T) (*scriptedDriver, outbox.Broker) {
	d := &scriptedDriver{cut: make(chan struct{})}
	classify := func(error) eventstore.FailureKind { return eventstore.Environment }
	b := broker.Dial("test", classify, func(context.Context) (broker.Driver, error) { return d, nil })
	t.Cleanup(func() { livetest.Check(t, b.Close()) })
	return d, b
}

func (*scriptedDriver) Close() error { return nil }

func (*scriptedDriver) Publish(ctx context.Context, _ string, _ []*message.Message) error {
	<-ctx.Done()
	return ctx.Err()
}

func (d *scriptedDriver) Subscribe(ctx context.Context, _ broker.Request) (broker.Receiver, error) {
	if d.down.Load() {
		return nil, errors.New("the server is down")
	}
	return func(out chan<- *message.Message) {
		for _, kind := range scriptedKinds {
			msg := message.NewMessage(string(kind), nil)
			msg.Metadata = message.Metadata{outbox.HeaderKind: string(kind), outbox.HeaderEpoch: "1"}
			broker.Deliver(ctx, out, msg)
		}
		select {
		case <-d.cut:
		case <-ctx.Done():
		}
	}, nil
}

func ackKinds(t *testing.T, messages <-chan *message.Message, kinds ...outbox.Kind) {
	t.Helper()
	for _, kind := range kinds {
		msg := <-messages
		if msg == nil || msg.UUID != string(kind) {
			t.Fatalf("got %+v, want the kind %s", msg, kind)
		}
		msg.Ack()
	}
}

func TestPlainSubscriberOutlastsACutAndGetsMarkers(t *testing.T) {
	t.Parallel()
	d, b := newScriptedBroker(t)
	durable := b.Durable("stock")
	messages, err := durable.Subscribe(t.Context(), "o")
	livetest.Check(t, err)
	ackKinds(t, messages, scriptedKinds...)
	d.cut <- struct{}{}
	ackKinds(t, messages, scriptedKinds...)
	d.down.Store(true)
	d.cut <- struct{}{}
	livetest.Check(t, durable.Close())
	if msg, open := <-messages; open {
		t.Errorf("got %+v after Close", msg)
	}
}

// contextReplacer passes on the end of a context, but not its values.
type contextReplacer struct{ message.Subscriber }

func (r contextReplacer) Subscribe(ctx context.Context, topic string) (<-chan *message.Message, error) {
	own, cancel := context.WithCancel(context.Background())
	context.AfterFunc(ctx, cancel)
	return r.Subscriber.Subscribe(own, topic)
}

func TestConsumersGetMarkersAndOutagesBehindWrappers(t *testing.T) {
	t.Parallel()
	for name, wrap := range map[string]func(outbox.Broker) message.Subscriber{
		"none":                     func(b outbox.Broker) message.Subscriber { return b },
		"embedded":                 func(b outbox.Broker) message.Subscriber { return struct{ message.Subscriber }{b} },
		"another context":          func(b outbox.Broker) message.Subscriber { return contextReplacer{b} },
		"durable, another context": func(b outbox.Broker) message.Subscriber { return contextReplacer{b.Durable("stock")} },
	} {
		t.Run(name, func(t *testing.T) {
			d, b := newScriptedBroker(t)
			var status subscribe.Status
			messages := make(chan *message.Message, 1)
			livetest.Start(t, func(ctx context.Context) error {
				status.Run(ctx, wrap(b), "o", func(msg *message.Message) { messages <- msg })
				return nil
			})
			ackKinds(t, messages, scriptedKinds...)
			d.down.Store(true)
			d.cut <- struct{}{}
			livetest.Eventually(t, "the status has the cause", func() bool {
				_, err := status.Failure()
				return err != nil && strings.Contains(err.Error(), "the server is down")
			})
			d.down.Store(false)
			ackKinds(t, messages, scriptedKinds...)
			livetest.Eventually(t, "the status recovers", status.Subscribed)
		})
	}
}

func TestRelayNamesASlowBrokerAndAClosedOne(t *testing.T) {
	t.Parallel()
	w := newRelayFixture(t)
	_, b := newScriptedBroker(t)
	var lines logBuffer
	r := w.relay(b, Config{Logger: lines.logger(), slowCallLimit: 50 * time.Millisecond})
	expect := func(text string) {
		t.Helper()
		livetest.Eventually(t, "health and log say "+text, func() bool {
			return strings.Contains(r.Health(t.Context()).Reason, text) && strings.Contains(lines.String(), text)
		}, lines.String)
	}
	w.send(1, "o", 1)
	w.start(r)
	expect("electing a leader")
	livetest.Check(t, b.Close())
	expect("give a router a broker of its own")
	if strings.Contains(lines.String(), "give the publisher a timeout") {
		t.Errorf("the log blames the publisher:\n%s", &lines)
	}
	if cause, _ := report.Classify(subscribe.WithCause(broker.ErrClosed, "o"), report.Other); cause == report.BrokerUnreachable {
		t.Error("the status would blame the server for a closed client")
	}
}
