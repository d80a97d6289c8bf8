package inboxworker

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5/pgxpool"

	brokers "github.com/daybook-go/daybook/internal/messaging/broker"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/outbox/inbox"
)

func TestWrapperThatHidesDurableIsReported(t *testing.T) {
	t.Parallel()
	client := brokers.Dial("test", nil, func(context.Context) (brokers.Driver, error) { return nil, errors.New("down") })
	defer client.Close()
	type wrapper struct{ message.Subscriber }
	for name, tt := range map[string]struct {
		subscriber message.Subscriber
		warnings   int
	}{
		"broker":          {client, 0},
		"wrapped durable": {wrapper{client.Durable("stock")}, 0},
		"wrapped broker":  {wrapper{client}, 1},
	} {
		var log livetest.LogBuffer
		pool, err := pgxpool.New(t.Context(), "host=127.0.0.1") // never connects
		livetest.Check(t, err)
		defer pool.Close()
		in, err := New(pool, tt.subscriber, inbox.Config{Name: "stock", Topic: topic, Logger: log.Logger()}, recordMessage)
		livetest.Check(t, err)
		for range 2 {
			ctx, cancel := context.WithCancel(t.Context())
			in.state.broker.OnChange = func(error) { cancel() }
			in.state.broker.Run(ctx, in.subscriber, topic, nil)
		}
		if n := strings.Count(log.String(), "no method Durable"); n != tt.warnings {
			t.Errorf("%s: got %d warnings, want %d:\n%s", name, n, tt.warnings, &log)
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
	for want, subscriber := range []*wrapper{{Next: client.Durable("stock")}, {Subscriber: client.Durable("stock")}} {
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
