package main

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/messaging/delivery"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/outbox/jetstream"
)

const (
	// forwarded is the number of messages per round in the comparison with the forwarder. It is large enough that
	// start-up time does not matter.
	forwarded = 60_000
	// forwardedToJetStream is lower because both sides are slower there.
	forwardedToJetStream = 21_000
	// delivered is the number of messages per round in the comparison of one relay with four.
	delivered = 6_000
	// distance is the simulated network delay to the broker, in each direction.
	distance = 2 * time.Millisecond
)

// withRoutedStore gives a measurement a store that writes all events to the outbox.
func withRoutedStore(measure func(context.Context, *env, *pgstore.Store) ([]figure, error)) func(context.Context, *env) ([]figure, error) {
	return func(ctx context.Context, e *env) ([]figure, error) {
		store, err := pgstore.New(ctx, e.pool, pgstore.Config{MaxConns: 32, Routes: route})
		if err != nil {
			return nil, err
		}
		defer store.Close()
		return measure(ctx, e, store)
	}
}

// counting is a publisher that only counts events, and signals when it has received the expected number.
type counting struct {
	want int64
	got  atomic.Int64
	all  chan struct{}
}

func newCounting(want int64) *counting { return &counting{want: want, all: make(chan struct{})} }

func (c *counting) Publish(_ string, messages ...*message.Message) error {
	for _, m := range messages {
		if kind := m.Metadata[outbox.HeaderKind]; kind != "" && kind != "event" {
			continue
		}
		c.add(1)
	}
	return nil
}

func (c *counting) add(n int64) {
	if got := c.got.Add(n); got >= c.want && got-n < c.want {
		close(c.all)
	}
}

// confirmations counts the messages that a relay reports as confirmed.
type confirmations struct {
	eventstore.NopObserver
	count *counting
}

func (c confirmations) ObservePublish(o eventstore.PublishObservation) {
	c.count.add(int64(o.Messages))
}

func (*counting) Close() error { return nil }

// until runs run in the background until all is closed, and returns the elapsed time.
func until(ctx context.Context, all <-chan struct{}, run func(context.Context) error) (time.Duration, error) {
	ctx, stop := context.WithTimeout(ctx, 2*time.Minute)
	defer stop()
	ended := make(chan error, 1)
	start := time.Now()
	go func() { ended <- run(ctx) }()
	select {
	case <-all:
		took := time.Since(start)
		stop()
		return took, <-ended
	case err := <-ended:
		return 0, errors.Join(errors.New("the publisher stopped before the broker had all messages"), err)
	case <-ctx.Done():
		return 0, errors.Join(ctx.Err(), <-ended)
	}
}

func relayIntoFreeBroker(ctx context.Context, e *env, store *pgstore.Store) ([]figure, error) {
	ratios := make([]float64, 0, rounds)
	for range rounds {
		to := newCounting(forwarded)
		theirs, err := forwarderRate(ctx, e, to, to)
		if err != nil {
			return nil, err
		}
		to = newCounting(forwarded)
		ours, err := outboxRate(ctx, e, store, to, delivery.Config{}, to)
		if err != nil {
			return nil, err
		}
		fmt.Printf("  %d messages: forwarder %.0f/s, relay %.0f/s\n", forwarded, theirs, ours)
		ratios = append(ratios, ours/theirs)
	}
	return forwarderFigure("a broker that costs nothing", 5, ratios), nil
}

// relayIntoJetStream uses a JetStream in this process, which confirms each message. Each side uses its own library's
// adapter.
func relayIntoJetStream(ctx context.Context, e *env, store *pgstore.Store) ([]figure, error) {
	const n = forwardedToJetStream
	server, err := startJetStream(0)
	if err != nil {
		return nil, err
	}
	defer server.close()
	publisher, err := server.direct()
	if err != nil {
		return nil, err
	}
	defer publisher.Close()
	broker, err := jetstream.New(server.server.ClientURL(), jetstream.Config{})
	if err != nil {
		return nil, err
	}
	defer broker.Close()
	open := make(chan struct{})
	close(open)
	ratios := make([]float64, 0, rounds)
	for range rounds {
		to := newCounting(n)
		theirs, err := forwarderRate(ctx, e, then{publisher, to, open}, to)
		if err != nil {
			return nil, err
		}
		before, err := server.last()
		if err != nil {
			return nil, err
		}
		to = newCounting(n)
		ours, err := outboxRate(ctx, e, store, broker, delivery.Config{Observer: confirmations{count: to}}, to)
		if err != nil {
			return nil, err
		}
		last, err := server.last()
		if err != nil {
			return nil, err
		}
		if stored := last.Sequence - before.Sequence; stored != n {
			return nil, fmt.Errorf("the relay stored %d messages, want %d", stored, n)
		}
		fmt.Printf("  %d messages: forwarder %.0f/s, relay %.0f/s\n", n, theirs, ours)
		for _, inFlight := range []int{64, 1000} { // one per partition, and without regard to order
			limit, err := server.limit(ctx, last, n, inFlight)
			if err != nil {
				return nil, err
			}
			fmt.Printf("    broker alone, %d in flight: %.0f/s, %.2f times the forwarder\n", inFlight, limit, limit/theirs)
		}
		ratios = append(ratios, ours/theirs)
	}
	return forwarderFigure("JetStream", 2.4, ratios), nil
}

func forwarderFigure(broker string, bound float64, ratios []float64) []figure {
	return []figure{newFigure("relays", "relay into "+broker, "", "watermill-sql 4.1 and Watermill's forwarder", bound, true, ratios)}
}

// outboxRate publishes the messages that count expects from the outbox.
func outboxRate(ctx context.Context, e *env, store *pgstore.Store, to message.Publisher, cfg delivery.Config, count *counting) (float64, error) {
	if err := appendEvents(ctx, store, int(count.want)); err != nil {
		return 0, err
	}
	took, err := until(ctx, count.all, func(ctx context.Context) error {
		relay, err := delivery.NewRelay(e.pool, store.Outbox(), to, cfg)
		if err != nil {
			return err
		}
		return relay.Run(ctx)
	})
	if err != nil {
		return 0, fmt.Errorf("relay: %w", err)
	}
	return float64(count.want) / took.Seconds(), nil
}

// appenders is the number of concurrent callers that fill the outbox.
const appenders = 32

// appendEvents appends n events, three per stream, so that they spread over all partitions.
func appendEvents(ctx context.Context, store *pgstore.Store, n int) error {
	ctx = eventstore.WithMetadata(ctx, sample)
	run := benchRun.Add(1)
	var next atomic.Int64
	ended := make(chan error, appenders)
	for range appenders {
		go func() {
			for {
				i := next.Add(1)
				if i > int64(n/eventsPerAppend) {
					ended <- nil
					return
				}
				events := make([]eventstore.EventData, eventsPerAppend)
				for k := range events {
					events[k] = eventstore.EventData{Type: "account.deposited", ContentType: eventstore.Msgpack.ContentType(), Data: payload}
				}
				stream := eventstore.NewStreamID("account", fmt.Sprintf("relay-%d-%d", run, i))
				if _, err := store.Append(ctx, eventstore.To(stream, eventstore.NoStream, events...)); err != nil {
					ended <- err
					return
				}
			}
		}()
	}
	var err error
	for range appenders {
		err = errors.Join(err, <-ended)
	}
	return err
}

// fourRelays compares four relays with one. JetStream is a few milliseconds away, because all relays share this
// machine's processors: without a delay, only the processors would be measured.
func fourRelays(ctx context.Context, e *env, store *pgstore.Store) ([]figure, error) {
	broker, err := startJetStream(distance)
	if err != nil {
		return nil, err
	}
	defer broker.close()
	ratios := make([]float64, 0, rounds)
	for range rounds {
		var took [2]time.Duration
		for i, relays := range [2]int{1, 4} {
			if took[i], err = publishWith(ctx, e, store, broker, relays); err != nil {
				return nil, fmt.Errorf("%d relays: %w", relays, err)
			}
		}
		fmt.Printf("  %d messages by one relay in %s, by four in %s\n", delivered, took[0].Round(time.Millisecond), took[1].Round(time.Millisecond))
		ratios = append(ratios, took[0].Seconds()/took[1].Seconds())
	}
	return []figure{newFigure("relays", fmt.Sprintf("four relays, JetStream %s away", 2*distance), "", "one relay", 2, true, ratios)}, nil
}

// publishWith waits until the relays have divided the segments, so that only publishing is measured.
func publishWith(ctx context.Context, e *env, store *pgstore.Store, broker *jetStream, n int) (time.Duration, error) {
	ctx, stop := context.WithTimeout(ctx, 2*time.Minute)
	defer stop()
	to := newCounting(delivered)
	open := make(chan struct{}) // blocks publishing until all events are appended, so that appending is not measured
	ended := make(chan error, n)
	for range n {
		publisher, err := broker.publisher()
		if err != nil {
			return 0, err
		}
		defer publisher.Close()
		relay, err := delivery.NewRelay(e.pool, store.Outbox(), then{publisher, to, open}, delivery.Config{Lease: time.Second})
		if err != nil {
			return 0, err
		}
		go func() { ended <- relay.Run(ctx) }()
	}
	if err := eventually(ctx, func() (bool, error) { return shared(ctx, e.pool, n) }); err != nil {
		return 0, fmt.Errorf("the relays did not divide the segments: %w", err)
	}
	if err := appendEvents(ctx, store, delivered); err != nil {
		return 0, err
	}
	start := time.Now()
	close(open)
	select {
	case <-to.all:
	case <-ctx.Done():
		return 0, fmt.Errorf("%d of %d messages arrived: %w", to.got.Load(), delivered, ctx.Err())
	}
	took := time.Since(start)
	stop()
	var err error
	for range n {
		err = errors.Join(err, <-ended)
	}
	return took, err
}

// shared reports whether n relays own all segments and have published every message.
func shared(ctx context.Context, pool *pgxpool.Pool, n int) (ok bool, err error) {
	err = pool.QueryRow(ctx, `
SELECT count(DISTINCT owner) FILTER (WHERE owner <> '' AND expires_at > clock_timestamp()) = $1 AND bool_and(owner <> '')
   AND min(floor) >= (SELECT coalesce(max(last_position), 0) FROM daybook.outbox)
  FROM daybook.segments WHERE consumer = 'outbox-relay'`, n).Scan(&ok)
	return ok, err
}

func eventually(ctx context.Context, ok func() (bool, error)) error {
	tick := time.NewTicker(2 * time.Millisecond)
	defer tick.Stop()
	for {
		if done, err := ok(); done || err != nil {
			return err
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// then is a publisher that waits until open is closed, and counts the accepted messages.
type then struct {
	message.Publisher
	count *counting
	open  <-chan struct{}
}

func (t then) Publish(topic string, messages ...*message.Message) error {
	select {
	case <-t.open:
	case <-messages[0].Context().Done():
		return messages[0].Context().Err()
	}
	if err := t.Publisher.Publish(topic, messages...); err != nil {
		return err
	}
	return t.count.Publish(topic, messages...)
}
