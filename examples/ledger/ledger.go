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
	"github.com/daybook-go/daybook/examples/internal/database"
	"github.com/daybook-go/daybook/examples/ledger/book"
	"github.com/daybook-go/daybook/examples/ledger/commands"
	"github.com/daybook-go/daybook/examples/ledger/reports"
	"github.com/daybook-go/daybook/internal/testkit/pgserver"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/projection"
)

// lease is how long the read models of a ledger that was killed wait for the next one. It is short because people wait
// for a command line.
const lease = 2 * time.Second

// topic is where every event of the ledger is published, unchanged.
const topic = "ledger"

// ledger is everything that a command needs to append and to read.
type ledger struct {
	app    *daybook.App
	pool   *pgxpool.Pool
	store  *postgres.Store
	book   *book.Book
	waiter *projection.Waiter
	logger *slog.Logger
	level  *slog.LevelVar // of the logger: warnings, unless a command stays and says more
}

// mode selects what runs while a command uses the ledger. The zero value starts no workers.
type mode struct {
	reports  source // keep the read models up to date from this source
	dispatch bool   // execute asynchronous commands
	cache    int    // bytes for the accounts in use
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

// withLedger runs the ledger until do returns.
func (p *program) withLedger(ctx context.Context, m mode, do func(context.Context, *ledger) error) error {
	url := p.database
	if url == "" {
		found, release, err := pgserver.ForRun(ctx, p.notes)
		if err != nil {
			return err
		}
		defer release()
		url = found
	}
	pool, err := database.Connect(ctx, url, p.pool)
	if err != nil {
		return err
	}
	defer pool.Close()
	channel := newBroker()
	defer channel.Close() // the store has all its messages
	if p.broker != nil {
		channel = p.broker(channel)
	}
	l := p.newLedger(pool, m, channel)
	if err := l.app.Migrate(ctx); err != nil { // in production, a deployment step
		return err
	}
	if l.store, err = l.app.Open(ctx); err != nil {
		return err
	}
	return l.app.Run(ctx, func(ctx context.Context) error {
		defer l.drain(ctx)
		return do(ctx, l)
	})
}

func (p *program) newLedger(pool *pgxpool.Pool, m mode, channel broker) *ledger {
	l := &ledger{pool: pool, level: new(slog.LevelVar), waiter: projection.NewWaiter(pool, projection.WaiterConfig{})}
	l.level.Set(slog.LevelWarn)
	l.logger = slog.New(slog.NewTextHandler(p.notes, &slog.HandlerOptions{Level: l.level}))
	config := daybook.Config{
		Strict: true, Roles: m.roles(), Lease: lease, Logger: l.logger, Observer: p.observer, Store: p.store,
		MaxConns:   max(16, pool.Config().MaxConns+1), // pool_max_conns in the URL raises it
		Middleware: []bus.Middleware{bus.Log(l.logger)},
	}
	if !m.dispatch { // an HTTP client is told that its key is in use; the dispatcher waits
		config.Idempotency = []bus.IdempotentOption{bus.TellIfRunning()}
	}
	l.app = daybook.New(pool, config)
	l.book = book.New(l.app.Store(), l.app.Store(), l.logger, book.Cached(m.cache))
	commands.Register(l.app, l.book)
	l.app.Project(reports.All()...)
	l.app.Publish(topic, channel.Publisher)
	if m.reports == fromStream {
		l.app.Subscribe(channel.Subscriber, outbox.SubscriptionConfig{Topic: topic, Group: "ledger", Silence: silence})
	}
	return l
}

// drainTime is what snapshots that are due get at the end. They can do without.
const drainTime = 500 * time.Millisecond

func (l *ledger) drain(ctx context.Context) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), drainTime)
	defer cancel()
	_ = l.book.Drain(ctx) // what is not stored is due again later
}

// see waits until the read models show what the token stands for.
func (l *ledger) see(ctx context.Context, token eventstore.Token) error {
	return l.waiter.WaitFor(ctx, token, reports.Balances, reports.Movements, reports.Entries)
}

// seeAll waits until the read models show everything that is in the log now.
func (l *ledger) seeAll(ctx context.Context) error {
	token, err := l.store.HeadToken(ctx)
	if err != nil {
		return err
	}
	return l.see(ctx, token)
}
