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
	"github.com/daybook-go/daybook/examples/shared/database"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/outbox/commands"
	"github.com/daybook-go/daybook/saga"
)

const (
	// topic is where every event is published, unchanged.
	topic = "checkout"
	// lease is how long the work of a killed process waits for another process. It is short to keep -chaos runs quick.
	lease = 2 * time.Second
	// brokerSilence is how long a subscription waits for the broker before it reads the outbox. The broker is in this
	// process, so it delivers nothing while another process runs the relay.
	brokerSilence = 250 * time.Millisecond
	// clientTimeout is how long a call waits for the payment provider.
	clientTimeout = 30 * time.Second
)

// service is the shop's App. Any number of processes may run one. Each worker is active in one process, and another
// process takes over if that one dies.
type service struct {
	app    *daybook.App
	shop   *shop.Shop
	broker *gochannel.GoChannel
	client *provider.Client
	// commandStats is nil if commands are read from the outbox instead of the broker.
	commandStats func() outbox.Stats
}

// region wiring

func newService(pool *pgxpool.Pool, role daybook.Role, providerURL string, cfg settings, logger *slog.Logger, refusals io.Writer) *service {
	app := daybook.New(pool, daybook.Config{
		Roles: []daybook.Role{role}, Lease: lease, Logger: logger,
	})
	s := &service{app: app, client: provider.NewClient(providerURL, clientTimeout)}
	s.shop = shop.Register(app)
	payments := reportingClient{s.client, refusals} // only -chaos needs the wrapper
	app.Sagas(saga.Define(checkout.Marketplace(payments, cfg.reviewWithin)), checkout.TakeOut)

	// The rest is optional: without a broker, sagas and commands run on PostgreSQL alone.
	s.broker = gochannel.NewGoChannel(gochannel.Config{OutputChannelBuffer: 64, BlockPublishUntilSubscriberAck: true}, nil)
	app.Publish(topic, s.broker)
	app.Subscribe(s.broker, outbox.SubscriptionConfig{Topic: topic, Group: "sagas", Silence: brokerSilence})
	if cfg.broker {
		s.commandStats = app.Subscribe(s.broker, outbox.SubscriptionConfig{Topic: commands.Topic, Group: "dispatcher", Silence: brokerSilence})
	}
	return s
}

// endregion

func (s *service) close() {
	s.app.Close()
	_ = s.broker.Close() // the store has a copy of every message
	s.client.Close()
}

// work runs the program as a worker until its standard input closes, which also happens when the parent process dies.
func (p *program) work(ctx context.Context, providerURL, review string) error {
	reviewWithin, err := time.ParseDuration(review)
	if err != nil {
		return err
	}
	cfg := settings{reviewWithin: reviewWithin, broker: os.Getenv(brokerVariable) != ""}
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin) // a read error also stops the worker
		stop()
	}()
	pool, err := database.Connect(ctx, os.Getenv(database.Variable), nil)
	if err != nil {
		return err
	}
	defer pool.Close()
	s := newService(pool, daybook.Workers, providerURL, cfg, p.logger(os.Getenv(verboseVariable) != ""), p.stdout)
	defer s.close()
	return s.app.Run(ctx)
}

// These environment variables pass -v and -broker to the worker processes.
const (
	verboseVariable = "CHECKOUT_VERBOSE"
	brokerVariable  = "CHECKOUT_BROKER"
)

// logger returns a logger for errors, or for informational messages too if verbose is set. Warnings are hidden by
// default, because provider timeouts are expected.
func (p *program) logger(verbose bool) *slog.Logger {
	level := slog.LevelError
	if verbose {
		level = slog.LevelInfo
	}
	return slog.New(slog.NewTextHandler(p.stderr, &slog.HandlerOptions{Level: level}))
}
