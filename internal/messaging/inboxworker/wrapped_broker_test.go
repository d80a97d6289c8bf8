package inboxworker

import (
	"cmp"
	"context"
	"strings"
	"sync"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5/pgxpool"

	brokers "github.com/daybook-go/daybook/internal/messaging/broker"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/outbox/inbox"
)

// recordingDriver passes on the durable name of each subscription, or "" if it has none.
type recordingDriver struct {
	lossyDriver
	names chan string
}

func (d recordingDriver) Subscribe(ctx context.Context, r brokers.Request) (brokers.Receiver, error) {
	d.names <- *cmp.Or(r.Durable, new(""))
	return func(chan<- *message.Message) { <-ctx.Done() }, nil
}

// detaching passes on a context without the values of the caller's.
type detaching struct{ message.Subscriber }

func (d detaching) Subscribe(ctx context.Context, topic string) (<-chan *message.Message, error) {
	unrelated, cancel := context.WithCancel(context.Background())
	context.AfterFunc(ctx, cancel)
	return d.Subscriber.Subscribe(unrelated, topic)
}

type subscribeFunc func(context.Context, string) (<-chan *message.Message, error)

func (subscribeFunc) Close() error { return nil }

func (f subscribeFunc) Subscribe(ctx context.Context, topic string) (<-chan *message.Message, error) {
	return f(ctx, topic)
}

func TestInboxIsDurableBehindAWrapper(t *testing.T) {
	t.Parallel()
	driver := recordingDriver{names: make(chan string, 1)}
	client := brokers.Dial("test", nil, func(context.Context) (brokers.Driver, error) { return driver, nil })
	defer client.Close()
	pool, err := pgxpool.New(t.Context(), "host=127.0.0.1") // never connects
	livetest.Check(t, err)
	defer pool.Close()
	decorated, err := message.MessageTransformSubscriberDecorator(func(*message.Message) {})(client)
	livetest.Check(t, err)
	type wrapper struct{ message.Subscriber }
	for name, tt := range map[string]struct {
		subscriber       message.Subscriber
		durable, refusal string
	}{
		"broker":            {client, "stock@v2", ""},
		"wrapped broker":    {wrapper{client}, "stock@v2", ""},
		"decorated broker":  {decorated, "stock@v2", ""},
		"wrapped durable":   {wrapper{client.Durable("own")}, "own", ""},
		"detached durable":  {detaching{client.Durable("own")}, "own", ""},
		"function":          {subscribeFunc(client.Subscribe), "stock@v2", ""},
		"detached function": {subscribeFunc(detaching{client}.Subscribe), "", `wrap broker.Durable("stock@v2")`},
		"detached broker":   {detaching{client}, "", `wrap broker.Durable("stock@v2")`},
	} {
		in, err := New(pool, tt.subscriber, inbox.Config{Name: "stock", Version: 2, Topic: topic}, recordMessage)
		livetest.Check(t, err)
		ctx, cancel := context.WithCancel(t.Context())
		var failure error
		in.state.broker.OnChange = func(err error) {
			failure = err
			cancel()
		}
		in.state.broker.Run(ctx, in.subscriber, topic, nil)
		cancel()
		if tt.refusal != "" {
			if failure == nil || !strings.Contains(failure.Error(), tt.refusal) || len(driver.names) > 0 {
				t.Fatalf("%s: got %v and %d subscriptions, want none, and an error with %s", name, failure, len(driver.names), tt.refusal)
			}
			continue
		}
		livetest.Check(t, failure)
		if got := <-driver.names; got != tt.durable {
			t.Errorf("%s: got the durable name %q, want %q", name, got, tt.durable)
		}
	}
}

type lossyDriver struct{ brokers.Driver }

func (lossyDriver) Close() error { return nil }
func (lossyDriver) Audit(context.Context, string, string) ([]brokers.Loss, error) {
	return []brokers.Loss{{Cause: "a size limit", Remedy: "remove it"}}, nil
}

func TestSettingsAreCheckedBehindAWrapper(t *testing.T) {
	t.Parallel()
	client := brokers.Dial("test", nil, func(context.Context) (brokers.Driver, error) { return lossyDriver{}, nil })
	defer client.Close()
	pool, err := pgxpool.New(t.Context(), "host=127.0.0.1") // never connects
	livetest.Check(t, err)
	defer pool.Close()
	type wrapper struct {
		sync.Mutex
		message.Subscriber
		Next message.Subscriber
	}
	for subscriber, want := range map[*wrapper]int{{Next: client.Durable("stock")}: 0, {Subscriber: client.Durable("stock")}: 1, {Subscriber: client}: 1} {
		var log livetest.LogBuffer
		in, err := New(pool, subscriber, inbox.Config{Name: "stock", Topic: topic, Logger: log.Logger()}, recordMessage)
		livetest.Check(t, err)
		found, err := in.Findings(t.Context())
		livetest.Check(t, err)
		if len(found) != want || strings.Contains(log.String(), "not checked") != (want == 0) {
			t.Errorf("got %v and the log %q, want %d findings, and a line only without one", found, &log, want)
		}
		if len(found) > 0 && !found[0].Suspicion {
			t.Errorf("got %+v, want a suspicion", found[0])
		}
	}
}
