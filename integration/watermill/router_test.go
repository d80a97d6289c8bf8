package watermill_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/components/cqrs"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/protobuf"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/outbox/sqlqueue"
)

type (
	Deposited struct {
		Cents int
		Payer *Payer
	}
	Payer struct {
		ID   string `privacy:"subject"`
		Name string `privacy:"personal"`
	}
	DepositedTwice struct{ Cents int }
)

var (
	deposited = eventstore.TypeOf[Deposited]("account.deposited")
	twice     = eventstore.TypeOf[DepositedTwice]("account.deposited_twice")

	// Events is the consumer's catalog, which is newer than the publisher's.
	Events = eventstore.NewCatalog(deposited,
		eventstore.TypeOf[*wrapperspb.StringValue]("account.noted", eventstore.EncodedAs(protobuf.Codec)),
		eventstore.Split(twice, func(e DepositedTwice) ([]any, error) {
			return []any{Deposited{Cents: e.Cents}, Deposited{Cents: e.Cents}}, nil
		}, deposited))
)

func receive[T any](t *testing.T, c <-chan T) (value T) {
	t.Helper()
	select {
	case value = <-c:
	case <-time.After(livetest.Timeout):
		t.Fatal("nothing arrived")
	}
	return value
}

func TestGuide(t *testing.T) {
	t.Parallel()
	broker, err := sqlqueue.New(pgtest.New(t).Config().ConnString(), sqlqueue.Config{})
	livetest.Check(t, err)
	t.Cleanup(func() { livetest.Check(t, broker.Close()) })
	var accounts *aggregate.Repository[int, any]
	app := daybooktest.Start(t, daybook.Config{Tenants: true}, func(app *daybook.App) {
		count := func(n int, _ any) int { return n + 1 }
		accounts = daybook.Aggregate(app, aggregate.Define("account", count, eventstore.NewCatalog(deposited, twice)))
		app.Publish("ledger", broker)
	})
	livetest.Check(t, app.Tenants().Add(t.Context(), "acme"))
	ctx := eventstore.WithMetadata(t.Context(), eventstore.Metadata{Tenant: "acme", CorrelationID: "request 17"})
	events := slices.Repeat([]any{Deposited{Cents: 1}}, 10)
	events = append(events, DepositedTwice{Cents: 2}, Deposited{Cents: 3, Payer: &Payer{ID: "7", Name: "Ada"}})
	_, err = accounts.Handle(ctx, "42", func(int) ([]any, error) { return events, nil })
	livetest.Check(t, err)

	handled := make(chan string, 100)
	livetest.Start(t, func(ctx context.Context) error {
		return runRouter(ctx, broker, func(ctx context.Context, e *Deposited) error {
			m, correlation := eventstore.MetadataFrom(ctx), middleware.MessageCorrelationID(cqrs.OriginalMessageFromCtx(ctx))
			if m.Tenant != "acme" || m.CorrelationID != "request 17" || correlation != "request 17" {
				t.Errorf("the context has %+v, and the message the correlation ID %q", m, correlation)
			}
			handled <- fmt.Sprint(e.Cents, e.Payer)
			return nil
		})
	})
	for _, want := range append(slices.Repeat([]string{"1 <nil>"}, 10), "2 <nil>", "2 <nil>", "3 &{7 Ada}") {
		if got := receive(t, handled); got != want {
			t.Fatalf("handled %s, want %s", got, want)
		}
	}

	damaged, err := outbox.NewMarshaler(Events).Marshal(Deposited{Cents: 4})
	livetest.Check(t, err)
	damaged.Payload = damaged.Payload[:3]
	livetest.Check(t, broker.Publish("ledger", damaged, message.NewMessage("foreign", []byte("{}"))))
	livetest.Check(t, publishDeposit(ctx, broker, "ledger"))
	if got := receive(t, handled); got != "500 <nil>" {
		t.Errorf("handled %s, want the deposit of the bus", got)
	}
	poisoned, err := broker.Durable("operator").Subscribe(t.Context(), "ledger-poison")
	livetest.Check(t, err)
	for _, want := range []string{damaged.UUID, "foreign"} {
		msg := receive(t, poisoned)
		if reason := msg.Metadata[middleware.ReasonForPoisonedKey]; msg.UUID != want || !strings.Contains(reason, want) {
			t.Errorf("poisoned %s because %s, want %s", msg.UUID, reason, want)
		}
		msg.Ack()
	}
}

// Two groups share a Deduplicator. Each fails through a retry and a nack, and then gets a duplicate.
func TestNoOrderOfMiddlewareLosesAMessage(t *testing.T) {
	t.Parallel()
	for _, order := range []string{"dedupe retry", "retry dedupe", "dedupe"} {
		t.Run(order, func(t *testing.T) {
			channel := gochannel.NewGoChannel(gochannel.Config{BlockPublishUntilSubscriberAck: true}, nil)
			router, err := message.NewRouter(message.RouterConfig{}, nil)
			livetest.Check(t, err)
			all := map[string]message.HandlerMiddleware{
				"dedupe": newDeduplicator(t).Middleware,
				"retry":  middleware.Retry{MaxRetries: 1}.Middleware,
			}
			for name := range strings.FieldsSeq(order) {
				router.AddMiddleware(all[name])
			}
			marshaler := outbox.NewMarshaler(Events)
			processor, err := cqrs.NewEventGroupProcessorWithConfig(router, cqrs.EventGroupProcessorConfig{
				Marshaler:              marshaler,
				GenerateSubscribeTopic: func(cqrs.EventGroupProcessorGenerateSubscribeTopicParams) (string, error) { return "notes", nil },
				SubscriberConstructor: func(cqrs.EventGroupProcessorSubscriberConstructorParams) (message.Subscriber, error) {
					return channel, nil
				},
			})
			livetest.Check(t, err)
			var calls [2]string
			for i := range calls {
				livetest.Check(t, processor.AddHandlersGroup(fmt.Sprint("group", i),
					cqrs.NewGroupEventHandler(func(_ context.Context, e *wrapperspb.StringValue) error {
						if calls[i] += e.Value; len(calls[i]) < 4 {
							return errors.New("not yet")
						}
						return nil
					})))
			}
			livetest.Start(t, router.Run)
			receive(t, router.Running())
			msg, err := marshaler.Marshal(wrapperspb.String("x"))
			livetest.Check(t, err)
			livetest.Check(t, channel.Publish("notes", msg, msg))
			if calls != [2]string{"xxxx", "xxxx"} {
				t.Errorf("got the calls %q, want three failures and one success in each group", calls)
			}
		})
	}
}

func newDeduplicator(t *testing.T) *middleware.Deduplicator {
	keys, err := middleware.NewMapExpiringKeyRepository(time.Hour)
	livetest.Check(t, err)
	return &middleware.Deduplicator{KeyFactory: outbox.NewDeduplicationKey(), Repository: keys, Timeout: time.Second}
}
