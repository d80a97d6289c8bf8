package main

import (
	"context"
	"errors"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/outbox/inbox"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/snapshot"
)

const topic = "bank"

type service struct {
	pool     *pgxpool.Pool
	app      *daybook.App
	accounts *aggregate.Repository[account, event]
}

// audit returns a projection that copies postings to a table. It fails on a posting whose amount equals poison, which
// creates a dead letter.
func audit(poison int64) projection.Projection {
	return projection.Projection{
		Name: "audit", Version: 1, ForeignTables: true, Events: events,
		Handlers: []projection.Handler{projection.Handle(func(ctx context.Context, tx pgx.Tx, e projection.Event[posted]) error {
			if e.Payload.Cents == poison {
				return errors.New("unsupported amount")
			}
			_, err := tx.Exec(ctx, "INSERT INTO audited VALUES ($1)", e.Payload.Cents)
			return err
		})},
	}
}

// options are the differences between the subcommands.
type options struct {
	config daybook.Config
	view   projection.Definition                // default balances
	decide func(post, account) ([]event, error) // default post.decide
	poison int64                                // see audit
	ahead  time.Duration                        // how far the sagas' clock runs ahead of real time
}

func newService(pool *pgxpool.Pool, o options) *service {
	if o.view == nil {
		o.view = balances
	}
	if o.decide == nil {
		o.decide = post.decide
	}
	o.config.Projections.Attempts = 1
	o.config.Sagas.Clock = func() time.Time { return time.Now().Add(o.ahead) }
	app := daybook.New(pool, o.config)
	accounts := daybook.Aggregate(app, accountType, app.Snapshots(snapshot.Every(2)))
	daybook.Command(app, "account.post", accounts, o.decide)
	app.Project(o.view, audit(o.poison))
	app.Sagas(transfer, fee)

	broker := gochannel.NewGoChannel(gochannel.Config{BlockPublishUntilSubscriberAck: true}, nil)
	receiver := app.Inbox(broker, inbox.Config{Name: "receiver", Topic: topic}, func(ctx context.Context, tx pgx.Tx, m inbox.Message) error {
		_, err := tx.Exec(ctx, "INSERT INTO received VALUES ($1)", m.ID.String())
		return err
	})
	app.Publish(topic, &whileSubscribed{broker, receiver})
	return &service{pool: pool, app: app, accounts: accounts}
}

// whileSubscribed makes the relay try again while the inbox has no subscription. The channel would drop the messages.
type whileSubscribed struct {
	message.Publisher
	receiver *inbox.Inbox
}

func (p *whileSubscribed) Publish(topic string, messages ...*message.Message) error {
	if !p.receiver.Lag().Subscribed {
		return errors.New("the inbox has no subscription")
	}
	return p.Publisher.Publish(topic, messages...)
}

func (s *service) migrate(ctx context.Context) {
	must(s.pool.Exec(ctx, "CREATE TABLE IF NOT EXISTS audited (cents bigint); CREATE TABLE IF NOT EXISTS received (id text)"))
	check(s.app.Migrate(ctx))
}

// run runs all workers until task returns.
func (s *service) run(ctx context.Context, task func(context.Context)) {
	check(s.app.Run(ctx, func(ctx context.Context) error {
		task(ctx)
		return nil
	}))
}
