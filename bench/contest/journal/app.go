package journal

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"strconv"
	"sync/atomic"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/bench/child"
	"github.com/daybook-go/daybook/bench/statements"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/projection"
)

type posted struct{ Cents int64 }

var (
	errFunds = errors.New("insufficient funds")

	events   = eventstore.NewCatalog(eventstore.TypeOf[posted]("account.posted"))
	account  = aggregate.Define("account", func(balance int64, e posted) int64 { return balance + e.Cents }, events)
	balances = projection.View[string, int64]{Name: "balances", Version: 1, Events: events, Folds: []projection.Fold[string, int64]{
		projection.On(projection.ByStream, func(balance int64, e projection.Event[posted]) int64 { return balance + e.Payload.Cents }),
	}}
)

func (l Leg) decide(balance int64) ([]posted, error) {
	if balance+l.Cents < 0 {
		return nil, errFunds
	}
	return []posted{{l.Cents}}, nil
}

// Action is the kind of an [Order].
type Action string

const (
	Open Action = "open" // give each of Accounts its funds
	Post Action = "post" // run Workload, and wait for the view
	Read Action = "read" // return the balances of Accounts
)

// Order is one task of a process that has called [Serve].
type Order struct {
	Action   Action
	Accounts int
	Workload Workload
}

// Answer is the result of an [Order].
type Answer struct {
	Sent       Tally
	Statements int64 // since the previous answer, with those of the workers
	Balances   []int64
}

// books is a default App with one view.
type books struct {
	pool      *pgxpool.Pool
	app       *daybook.App
	accounts  *aggregate.Repository[int64, posted]
	decisions atomic.Int64
}

func newBooks(pool *pgxpool.Pool) *books {
	app := daybook.New(pool, daybook.Config{Logger: slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelError}))})
	b := &books{pool: pool, app: app, accounts: daybook.Aggregate(app, account)}
	daybook.Handle(app, "journal.post", func(ctx context.Context, _ string, e Entry) (bus.Reply, error) {
		receipt, err := aggregate.Transact(ctx, app.Store(), func(w *aggregate.Work) error {
			b.decisions.Add(1)
			for _, leg := range e.Legs {
				if err := b.accounts.In(w, strconv.Itoa(leg.Account)).Decide(leg.decide); err != nil {
					return err
				}
			}
			return nil
		})
		return bus.Reply{Token: receipt.Token}, err
	})
	app.Project(balances)
	return b
}

// Serve runs an App, and carries out the orders of the parent process until that closes the standard input.
func Serve(ctx context.Context, databaseURL string) (err error) {
	cfg, err := pgxpool.ParseConfig(databaseURL)
	if err != nil {
		return err
	}
	var sent statements.Counter
	cfg.ConnConfig.Tracer = &sent
	pool, err := pgxpool.NewWithConfig(ctx, cfg)
	if err != nil {
		return err
	}
	defer pool.Close()
	b := newBooks(pool)
	defer b.app.Close()
	if err := b.app.Migrate(ctx); err != nil {
		return err
	}
	running, stop := context.WithCancel(ctx)
	ended := make(chan error, 1)
	go func() { ended <- b.app.Run(running) }()
	defer func() {
		stop()
		err = errors.Join(err, <-ended)
	}()
	return child.Serve(func(o Order) (Answer, error) {
		a, err := b.carryOut(ctx, o)
		a.Statements = sent.Swap(0)
		return a, err
	})
}

func (b *books) carryOut(ctx context.Context, o Order) (a Answer, err error) {
	switch o.Action {
	case Open:
		for n := 0; n < o.Accounts && err == nil; n++ {
			err = b.post(ctx, "open-"+strconv.Itoa(n), Entry{[]Leg{{n, Funds}}})
		}
	case Post:
		b.decisions.Store(0)
		a.Sent = o.Workload.Run(ctx, b.post)
		a.Sent.Decisions = b.decisions.Load()
		err = b.awaitView(ctx)
	case Read:
		a.Balances, err = b.read(ctx, o.Accounts)
	default:
		err = fmt.Errorf("unknown action %q", o.Action)
	}
	return a, err
}

func (b *books) post(ctx context.Context, key string, e Entry) error {
	_, err := b.app.Send(ctx, key, e, bus.WithKey(key))
	return err
}

// awaitView returns when the view includes every commit.
func (b *books) awaitView(ctx context.Context) error {
	store, err := b.app.Open(ctx)
	if err != nil {
		return err
	}
	token, err := store.HeadToken(ctx)
	if err != nil {
		return err
	}
	return projection.NewWaiter(b.pool, projection.WaiterConfig{}).WaitFor(ctx, token, balances)
}

// read returns the balances in the view, if they equal those of the aggregates.
func (b *books) read(ctx context.Context, accounts int) (list []int64, _ error) {
	if err := b.awaitView(ctx); err != nil {
		return nil, err
	}
	for n := range accounts {
		row, err := balances.Get(ctx, b.pool, strconv.Itoa(n))
		if err != nil {
			return nil, err
		}
		loaded, err := b.accounts.Load(ctx, strconv.Itoa(n))
		if err != nil {
			return nil, err
		}
		if loaded.State != row {
			return nil, fmt.Errorf("account %d has the balance %d, but %d in the view", n, loaded.State, row)
		}
		list = append(list, row)
	}
	return list, nil
}
