package main

import (
	"context"
	"io"
	"log/slog"
	"os"
	"time"

	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/examples/checkout/checkout"
	"github.com/daybook-go/daybook/examples/checkout/provider"
	"github.com/daybook-go/daybook/examples/checkout/shop"
	"github.com/daybook-go/daybook/examples/internal/database"
	"github.com/daybook-go/daybook/internal/testkit/pgserver"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/outbox/commands"
)

const (
	// topic is where every event is published, unchanged.
	topic = "checkout"
	// lease is how long the work of a process that was killed waits for the next one. It is short because people watch.
	lease = 2 * time.Second
	// silence is how long the sagas wait for the channel before they ask the store: the channel is within this process, and
	// silent when another one publishes.
	silence = 250 * time.Millisecond
	// clientTimeout is how long a handler waits for the payment provider. It must far exceed a slow answer: repeated
	// timeouts cancel a good order.
	clientTimeout = 30 * time.Second
	// attempts is how often it asks before nobody knows what became of the money.
	attempts = 2
	// atOnce is how many commands are carried out at the same time: most of their time is waiting for the provider.
	atOnce = 64
	// batch is how many are carried out before the next are read: one that waits for the provider keeps those waiting.
	batch = 1000
)

// service is the shop's App. Any number of processes may run one: each part is active in one of them, and the others take
// over when it dies.
type service struct {
	app    *daybook.App
	shop   *shop.Shop
	broker *gochannel.GoChannel
	client *provider.Client
	// commandStats is nil if commands are read from the outbox instead of the broker.
	commandStats func() outbox.Stats
}

// region wiring

func newService(pool *pgxpool.Pool, role daybook.Role, providerURL string, commandsOverBroker bool, logger *slog.Logger) *service {
	app := daybook.New(pool, daybook.Config{
		Strict: true, Roles: []daybook.Role{role}, Lease: lease, Logger: logger,
		Commands: commands.Config{Workers: atOnce, BatchSize: batch, Attempts: attempts},
	})
	s := &service{app: app, client: provider.NewClient(providerURL, clientTimeout)}
	s.shop = shop.Register(app, s.client)
	app.Sagas(checkout.All()...)

	// The rest is optional: without a broker, sagas and commands run on PostgreSQL alone.
	s.broker = gochannel.NewGoChannel(gochannel.Config{OutputChannelBuffer: 64, BlockPublishUntilSubscriberAck: true}, nil)
	app.Publish(topic, s.broker)
	app.Subscribe(s.broker, outbox.SubscriptionConfig{Topic: topic, Group: "sagas", Silence: silence})
	if commandsOverBroker {
		s.commandStats = app.Subscribe(s.broker, outbox.SubscriptionConfig{Topic: commands.Topic, Group: "dispatcher", Silence: silence})
	}
	return s
}

// endregion

func (s *service) close() {
	s.app.Close()
	_ = s.broker.Close() // the store has all its messages
	s.client.Close()
}

// work is the program as a worker, until its standard input ends: that of a process whose parent has died does.
func (p *program) work(ctx context.Context, providerURL string) error {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin) // however it ends
		stop()
	}()
	pool, err := database.Connect(ctx, os.Getenv(pgserver.RunVariable), nil)
	if err != nil {
		return err
	}
	defer pool.Close()
	s := newService(pool, daybook.Workers, providerURL, os.Getenv(brokerVariable) != "", p.logger(os.Getenv(verboseVariable) != ""))
	defer s.close()
	return s.app.Run(ctx)
}

// What tells a worker that it shall print what it logs, and that commands come from the broker.
const (
	verboseVariable = "CHECKOUT_VERBOSE"
	brokerVariable  = "CHECKOUT_BROKER"
)

// logger prints faults, or all that changes. That the provider does not answer is no news here.
func (p *program) logger(verbose bool) *slog.Logger {
	level := slog.LevelError
	if verbose {
		level = slog.LevelInfo
	}
	return slog.New(slog.NewTextHandler(p.notes, &slog.HandlerOptions{Level: level}))
}
