// Command redisrelay is one side of the entry mirror/redis. It also builds with the release that it is compared with.
// Each order is a number of events, which it appends to one stream. The answer is the seconds that a relay takes to
// publish them.
package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"slices"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/bench/child"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/outbox/redisstream"
)

// countdown calls done when the broker has confirmed the expected messages.
type countdown struct {
	eventstore.NopObserver
	left atomic.Int64
	done func()
}

func (c *countdown) ObservePublish(o eventstore.PublishObservation) {
	if c.left.Add(-int64(o.Messages)) <= 0 {
		c.done()
	}
}

func fill(ctx context.Context, store *postgres.Store, n int) error {
	event := eventstore.EventData{Type: "account.noted", ContentType: "text/plain", Data: bytes.Repeat([]byte("x"), 300)}
	for events := range slices.Chunk(slices.Repeat([]eventstore.EventData{event}, n), 10) {
		if _, err := store.Append(ctx, eventstore.To(eventstore.NewStreamID("account", "hot"), eventstore.AnyVersion, events...)); err != nil {
			return err
		}
	}
	return nil
}

func publish(ctx context.Context, pool *pgxpool.Pool, store *postgres.Store, to outbox.Broker, n int) (seconds float64, _ error) {
	ctx, stop := context.WithTimeout(ctx, 2*time.Minute)
	defer stop()
	count := &countdown{done: stop}
	count.left.Store(int64(n))
	relay, err := outbox.NewRelay(pool, store.Outbox(), to, outbox.Config{Observer: count})
	if err != nil {
		return 0, err
	}
	began := time.Now()
	err = relay.Run(ctx)
	if left := count.left.Load(); left != 0 {
		err = errors.Join(err, fmt.Errorf("the relay has published %d messages, want %d", int64(n)-left, n))
	}
	return time.Since(began).Seconds(), err
}

func serve(ctx context.Context, name string) error {
	pool, err := pgxpool.New(ctx, os.Getenv("DATABASE_URL"))
	if err != nil {
		return err
	}
	defer pool.Close()
	if err := postgres.Migrate(ctx, pool, postgres.MigrateConfig{Schema: name}); err != nil {
		return err
	}
	store, err := postgres.New(ctx, pool, postgres.Config{Schema: name, Routes: []eventstore.Route{{Topic: name}}})
	if err != nil {
		return err
	}
	defer store.Close()
	broker, err := redisstream.New(os.Getenv("REDIS_URL"), redisstream.Config{})
	if err != nil {
		return err
	}
	defer broker.Close()
	return child.Serve(func(events int) (float64, error) {
		if err := fill(ctx, store, events); err != nil {
			return 0, err
		}
		return publish(ctx, pool, store, broker, events)
	})
}

func main() {
	if err := serve(context.Background(), os.Getenv("SCHEMA")); err != nil {
		log.Fatal(err)
	}
}
