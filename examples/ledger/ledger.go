package main

import (
	"context"
	"log/slog"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/examples/ledger/book"
	"github.com/daybook-go/daybook/examples/ledger/commands"
	"github.com/daybook-go/daybook/examples/ledger/reports"
	"github.com/daybook-go/daybook/examples/shared/database"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/projection"
)

// lease is how long a killed process keeps its projections before another process can take over. It is short because a
// user is waiting at the command line.
const lease = 2 * time.Second

// topic is the topic to which every ledger event is published, unchanged.
const topic = "ledger"

// ledger holds the components that a subcommand uses to write and read.
type ledger struct {
	app    *daybook.App
	pool   *pgxpool.Pool
	store  *postgres.Store
	book   *book.Book
	waiter *projection.Waiter
	logger *slog.Logger
	level  *slog.LevelVar // the logger's level: Warn, lowered to Info by long-running subcommands
}

// mode selects the workers that a subcommand runs. The zero value starts none.
type mode struct {
	reports  source // keep the read models up to date from this source
	dispatch bool   // execute queued commands
}

func (m mode) roles() []daybook.Role {
	roles := []daybook.Role{daybook.API}
	if m.reports != "" {
		roles = append(roles, daybook.Projections)
	}
	if m.reports == fromStream {
		roles = append(roles, daybook.Messaging)
	}
	if m.dispatch {
		roles = append(roles, daybook.Sagas)
	}
	return roles
}

// withLedger connects to the database, migrates it, and runs the App until do returns.
func (p *program) withLedger(ctx context.Context, m mode, do func(context.Context, *ledger) error) error {
	return p.withApp(ctx, m, func(l *ledger) (err error) {
		if err := l.app.Migrate(ctx); err != nil { // a production system would migrate in a separate deployment step
			return err
		}
		l.store, err = l.app.Open(ctx)
		if err != nil {
			return err
		}
		return l.app.Run(ctx, func(ctx context.Context) error { return do(ctx, l) })
	})
}

// withApp connects to the database, and calls do with an App that is neither migrated nor running.
func (p *program) withApp(ctx context.Context, m mode, do func(*ledger) error) error {
	url := p.databaseURL
	if url == "" {
		found, err := database.Find(ctx, p.stderr)
		if err != nil {
			return err
		}
		url = found
	}
	pool, err := database.Connect(ctx, url, p.configurePool)
	if err != nil {
		return err
	}
	defer pool.Close()
	channel := newBroker()
	defer channel.Close() // no message is lost: the store has them all
	if p.wrapBroker != nil {
		channel = p.wrapBroker(channel)
	}
	return do(p.newLedger(pool, m, channel))
}

func (p *program) newLedger(pool *pgxpool.Pool, m mode, channel broker) *ledger {
	l := &ledger{pool: pool, level: new(slog.LevelVar), waiter: projection.NewWaiter(pool, projection.WaiterConfig{})}
	l.level.Set(slog.LevelWarn)
	l.logger = slog.New(slog.NewTextHandler(p.stderr, &slog.HandlerOptions{Level: l.level}))
	config := daybook.Config{
		Roles: m.roles(), Lease: lease, Logger: l.logger, Observer: p.observer, Store: p.storeConfig,
		MaxConns:   max(16, pool.Config().MaxConns+1), // set pool_max_conns in the URL to raise the limit
		Middleware: []bus.Middleware{bus.Log(l.logger)},
	}
	if !m.dispatch { // an HTTP client gets 409 while its idempotency key is in use; the dispatcher waits instead
		config.Idempotency = []bus.IdempotentOption{bus.TellIfRunning()}
	}
	l.app = daybook.New(pool, config)
	l.book = commands.Aggregates(l.app)
	commands.Register(l.app, l.book)
	l.app.Project(reports.All()...)
	l.app.Publish(topic, channel.Publisher)
	if m.reports == fromStream {
		l.app.Subscribe(channel.Subscriber, outbox.SubscriptionConfig{Topic: topic, Group: "ledger", Silence: silenceTimeout})
	}
	return l
}

// waitForReports waits until the read models include the writes that token covers.
func (l *ledger) waitForReports(ctx context.Context, token eventstore.Token) error {
	return l.waiter.WaitFor(ctx, token, reports.Balances, reports.Movements, reports.Entries, reports.Postings)
}

// waitForHead waits until the read models include all events committed so far.
func (l *ledger) waitForHead(ctx context.Context) error {
	token, err := l.store.HeadToken(ctx)
	if err != nil {
		return err
	}
	return l.waitForReports(ctx, token)
}
