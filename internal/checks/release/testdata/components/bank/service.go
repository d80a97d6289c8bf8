package main

import (
	"context"
	"errors"
	"time"

	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"golang.org/x/sync/errgroup"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/outbox/commands"
	"github.com/daybook-go/daybook/outbox/inbox"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/snapshot"
)

const topic = "bank"

type service struct {
	pool     *pgxpool.Pool
	store    *postgres.Store
	accounts *aggregate.Repository[account, event]
	bus      *bus.Bus
}

// audit returns a projection that copies postings to a table. It fails on a posting whose amount equals poison, which
// creates a dead letter.
func audit(poison int64) projection.Projection {
	return projection.Projection{
		Name: "audit", Version: 1, Events: events,
		Handlers: []projection.Handler{projection.Handle(func(ctx context.Context, tx pgx.Tx, e projection.Event[posted]) error {
			if e.Payload.Cents == poison {
				return errors.New("unsupported amount")
			}
			_, err := tx.Exec(ctx, "INSERT INTO audited VALUES ($1)", e.Payload.Cents)
			return err
		})},
	}
}

func migrate(ctx context.Context, pool *pgxpool.Pool) {
	check(postgres.Migrate(ctx, pool, postgres.MigrateConfig{}))
	installConsumers(ctx, pool)
}

func installConsumers(ctx context.Context, pool *pgxpool.Pool) {
	must(pool.Exec(ctx, "CREATE TABLE IF NOT EXISTS audited (cents bigint); CREATE TABLE IF NOT EXISTS received (id text)"))
	check(projection.Install(ctx, pool, balances, audit(0)))
	check(saga.Install(ctx, pool, transfer, fee))
}

func open(ctx context.Context, pool *pgxpool.Pool) *service {
	s := &service{pool: pool, store: must(postgres.New(ctx, pool, postgres.Config{Routes: []eventstore.Route{{Topic: topic}}}))}
	s.accounts = aggregate.NewRepository(s.store, accountType, aggregate.WithSnapshots(s.store.Snapshots(), snapshot.Every(2)))
	s.bus = bus.New(bus.Config{}, bus.Retry(aggregate.Retry{}), bus.Idempotent(s.store))
	bus.HandleAddressed(s.bus, bus.TypeOf[post]("account.post"), s.accounts, post.decide)
	return s
}

// start runs all workers. The sagas' clock runs ahead of real time by the given duration.
func (s *service) start(ctx context.Context, poison int64, ahead time.Duration) (stop func()) {
	broker := gochannel.NewGoChannel(gochannel.Config{BlockPublishUntilSubscriberAck: true}, nil)
	ctx, cancel := context.WithCancel(ctx)
	var workers errgroup.Group
	run := func(w interface{ Run(context.Context) error }) { workers.Go(func() error { return w.Run(ctx) }) }

	receiver := must(inbox.New(s.pool, broker, inbox.Config{Name: "receiver", Topic: topic},
		func(ctx context.Context, tx pgx.Tx, m inbox.Message) error {
			_, err := tx.Exec(ctx, "INSERT INTO received VALUES ($1)", m.ID.String())
			return err
		}))
	run(receiver)
	await(ctx, "the inbox subscribes", func() bool { return receiver.Lag().Subscribed })
	run(s.store)
	run(must(outbox.NewRelay(s.pool, s.store.Outbox(), broker, outbox.Config{})))
	run(must(projection.NewRunner(s.pool, s.store.Log(), projection.Config{Attempts: 1}, balances, audit(poison))))
	run(must(commands.NewDispatcher(s.pool, commands.Local(s.store.Outbox()), s.bus, commands.Config{Wake: s.store.Wake})))
	run(must(saga.NewManager(s.pool, s.store.Log(), commands.ForSagas(s.bus, s.store.Outbox()),
		saga.Config{Wake: s.store.Wake, Clock: func() time.Time { return time.Now().Add(ahead) }}, transfer, fee)))
	return func() {
		cancel()
		check(errors.Join(workers.Wait(), broker.Close()))
	}
}
