package brokertest

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5/pgxpool"
	"golang.org/x/sync/errgroup"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/integration"
	"github.com/daybook-go/daybook/internal/messaging/broker"
	"github.com/daybook-go/daybook/internal/messaging/delivery"
	"github.com/daybook-go/daybook/internal/projection/projector"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/projection"
)

// lease is short, so that even a scaled-down run sees many takeovers.
const lease = time.Second

// role tells a child process which component to run.
type role struct {
	Kind     string // "relay", "consumer" or "broker"
	Name     string
	Database string // URL
	Broker   string // address
	Dir      string // a broker's data directory
}

// runRole runs a role until ctx ends.
func runRole(ctx context.Context, c Clients, r role, out io.Writer) error {
	if r.Kind == "broker" {
		return c.Serve(r.Broker, r.Dir)
	}
	cfg, err := pgxpool.ParseConfig(r.Database)
	if err != nil {
		return err
	}
	cfg.MaxConns = 2
	pool, err := pgxpool.NewWithConfig(ctx, cfg)
	if err != nil {
		return err
	}
	defer pool.Close()
	store, err := pgstore.New(ctx, pool, pgstore.Config{MaxConns: 3})
	if err != nil {
		return err
	}
	defer store.Close()
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return store.Run(ctx) })
	log := slog.New(slog.NewTextHandler(out, nil)).With("name", r.Name)
	switch r.Kind {
	case "relay":
		g.Go(func() error { return runRelay(ctx, c, r, pool, store, log, out) })
	case "consumer":
		for _, m := range models {
			g.Go(func() error { return runConsumer(ctx, c, r, m, pool, store, log, out) })
		}
	default:
		return fmt.Errorf("role %q is unknown", r.Kind)
	}
	return g.Wait()
}

func runRelay(ctx context.Context, c Clients, r role, pool *pgxpool.Pool, store *pgstore.Store, log *slog.Logger, out io.Writer) error {
	publisher := integration.Publisher(func() (message.Publisher, error) { return c.Publisher(r.Broker) })
	lanes, batch := publishLimits(c, r.Broker)
	relay, err := delivery.NewRelay(pool, store.Outbox(), batchPublisher{errorLoggingPublisher{publisher, c.Classify, out}, batch}, delivery.Config{
		Lease: lease, Logger: log, Classify: c.Classify, Lanes: lanes,
	})
	if err != nil {
		return err
	}
	return errors.Join(relay.Run(ctx), publisher.Close())
}

// publishLimits returns the Config.Lanes and the size of batches that a relay would choose if no wrapper hid the publisher.
func publishLimits(c Clients, address string) (lanes, batch int) {
	p, err := c.Publisher(address)
	if err != nil { // an outbox.Broker connects later, so this is another publisher
		return 0, 0
	}
	defer p.Close()
	if b, ok := p.(*broker.Client); ok {
		return b.Lanes, b.Batch
	}
	return 0, 0
}

// batchPublisher implements broker.BatchPublisher for a wrapped publisher.
type batchPublisher struct {
	message.Publisher
	batch int
}

func (p batchPublisher) MaxBatch() int { return p.batch }

func runConsumer(ctx context.Context, c Clients, r role, m model, pool *pgxpool.Pool, store *pgstore.Store, log *slog.Logger, out io.Writer) error {
	name := r.Name + "-" + m.name
	subscriber := integration.Subscriber(func() (message.Subscriber, error) { return c.Subscriber(r.Broker, name) })
	cfg := delivery.SubscriptionConfig{Topic: Topic, Group: "brokertest", Logger: log}
	if m.catchUp {
		cfg.CatchUp = store.Log()
	}
	stream, err := delivery.NewSubscription(store.Outbox(), subscriber, cfg)
	if err != nil {
		return err
	}
	runner, err := projector.NewRunner(pool, stream, projection.Config{Lease: lease, Logger: log}, m.projection())
	if err != nil {
		return err
	}
	statsDone := make(chan struct{})
	go func() {
		defer close(statsDone)
		for writeStats(m, stream.Stats(), out); sleep(ctx, statsInterval); {
			writeStats(m, stream.Stats(), out)
		}
	}()
	err = runner.Run(ctx)
	<-statsDone
	return errors.Join(err, subscriber.Close())
}

// statsInterval is how often a consumer writes its subscription statistics to its log.
const statsInterval = 100 * time.Millisecond

func writeStats(m model, s outbox.Stats, out io.Writer) {
	_, _ = fmt.Fprintf(out, "stats %s %d %d %d %d %d %d\n", m.name, s.Received, s.Repeated, s.Filled, s.Overruns, s.Refused, s.Silences)
}

// errorLoggingPublisher logs each publish error with its classification. Every message of this test is valid, so no
// error should be permanent.
type errorLoggingPublisher struct {
	message.Publisher
	classify eventstore.Classifier
	out      io.Writer
}

func (p errorLoggingPublisher) Publish(topic string, messages ...*message.Message) error {
	err := p.Publisher.Publish(topic, messages...)
	if err != nil && p.classify != nil && messages[0].Context().Err() == nil {
		_, _ = fmt.Fprintf(p.out, "refused %s %v\n", p.classify(err), err)
	}
	return err
}
