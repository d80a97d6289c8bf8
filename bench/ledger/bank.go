package ledger

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"strconv"
	"sync/atomic"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/bench/ledger/transaction"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/projection"
)

type (
	event     interface{ change() int64 }
	opened    struct{ Cents int64 }
	deposited struct{ Cents int64 }
	withdrawn struct{ Cents int64 }
)

func (e opened) change() int64    { return e.Cents }
func (e deposited) change() int64 { return e.Cents }
func (e withdrawn) change() int64 { return -e.Cents }

var (
	errFunds = errors.New("insufficient funds")

	events = eventstore.NewCatalog(
		eventstore.TypeOf[opened]("account.opened"),
		eventstore.TypeOf[deposited]("account.deposited"),
		eventstore.TypeOf[withdrawn]("account.withdrawn"),
	)
	account  = aggregate.Define("account", func(balance int64, e event) int64 { return balance + e.change() }, events)
	balances = projection.View[string, int64]{Name: "balances", Version: 1, Events: events, Folds: []projection.Fold[string, int64]{
		projection.On(projection.ByStream, addChange[opened]),
		projection.On(projection.ByStream, addChange[deposited]),
		projection.On(projection.ByStream, addChange[withdrawn]),
	}}
)

func addChange[E event](balance int64, e projection.Event[E]) int64 {
	return balance + e.Payload.change()
}

// transfer is sent to the account that pays.
type transfer struct {
	From, To string
	Cents    int64
}

func (t transfer) withdraw(balance int64) ([]event, error) {
	if balance < t.Cents {
		return nil, errFunds
	}
	return []event{withdrawn{t.Cents}}, nil
}

func (t transfer) deposit(int64) ([]event, error) { return []event{deposited{t.Cents}}, nil }

// bank is an App with the manual's command that changes two aggregates.
type bank struct {
	pool     *pgxpool.Pool
	app      *daybook.App
	view     projection.View[string, int64]
	decide   decider
	attempts atomic.Int64
	seen     ownWrites
}

// decider adds a decision about the balance of an account to w.
type decider func(w *aggregate.Work, id string, decide func(balance int64) ([]event, error)) error

func plainAccounts(app *daybook.App) decider {
	repository := daybook.Aggregate(app, account)
	return func(w *aggregate.Work, id string, decide func(int64) ([]event, error)) error {
		return repository.In(w, id).Decide(decide)
	}
}

func newBank(pool *pgxpool.Pool, choice Choice) *bank {
	cfg := choice.Config
	cfg.Logger = slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelError}))
	app := daybook.New(pool, cfg)
	b := &bank{pool: pool, app: app, view: balances, seen: ownWrites{}}
	b.view.Inline = choice.Inline
	if choice.UnexportedMap {
		b.decide = walletAccounts(app)
	} else {
		b.decide = plainAccounts(app)
	}
	transaction.Register(app, "account.transfer", func(w *aggregate.Work, c transfer) error {
		b.attempts.Add(1)
		if err := b.decide(w, c.From, c.withdraw); err != nil {
			return err
		}
		return b.decide(w, c.To, c.deposit)
	})
	app.Project(b.view)
	if choice.UnrelatedView {
		app.Project(UnrelatedView)
	}
	return b
}

// openBank migrates the database, starts a bank and opens its accounts.
func openBank(ctx context.Context, pool *pgxpool.Pool, choice Choice) (_ *bank, stop func() error, _ error) {
	b := newBank(pool, choice)
	if err := b.app.Migrate(ctx); err != nil {
		return nil, nil, err
	}
	stop = b.start(ctx)
	if err := b.fund(ctx); err != nil {
		return nil, nil, errors.Join(err, stop())
	}
	return b, stop, nil
}

// start runs the App until stop is called.
func (b *bank) start(ctx context.Context) (stop func() error) {
	ctx, cancel := context.WithCancel(ctx)
	ended := make(chan error, 1)
	go func() { ended <- b.app.Run(ctx) }()
	return func() error {
		defer b.app.Close()
		cancel()
		return <-ended
	}
}

// fund opens all accounts.
func (b *bank) fund(ctx context.Context) error {
	const perAppend = 100
	open := func(int64) ([]event, error) { return []event{opened{funds}}, nil }
	for first := 0; first < accounts; first += perAppend {
		_, err := aggregate.Transact(ctx, b.app.Store(), func(w *aggregate.Work) error {
			for n := range perAppend {
				if err := b.decide(w, strconv.Itoa(first+n), open); err != nil {
					return err
				}
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	if err := b.awaitView(ctx); err != nil {
		return err
	}
	_, err := b.pool.Exec(ctx, "ANALYZE")
	return err
}

func (b *bank) send(ctx context.Context, l load) tally {
	sent := l.run(ctx, func(ctx context.Context, r request) error {
		reply, err := b.app.Send(ctx, "", transfer{From: strconv.Itoa(r.from), To: strconv.Itoa(r.to), Cents: r.cents}, bus.WithKey(r.key))
		if err != nil || !l.Read {
			return err
		}
		balance, err := b.view.Get(ctx, b.pool, strconv.Itoa(r.from), projection.AtLeast(reply.Token))
		if err != nil {
			return err
		}
		return b.seen.check(r, balance)
	})
	sent.Attempts = b.attempts.Swap(0)
	return sent
}

// sendUntilCurrent is like send, and then waits for the view.
func (b *bank) sendUntilCurrent(ctx context.Context, l load) (tally, error) {
	sent := b.send(ctx, l)
	return sent, b.awaitView(ctx)
}

// awaitView returns when the view includes every commit.
func (b *bank) awaitView(ctx context.Context) error {
	store, err := b.app.Open(ctx)
	if err != nil {
		return err
	}
	token, err := store.HeadToken(ctx)
	if err != nil {
		return err
	}
	return projection.NewWaiter(b.pool, projection.WaiterConfig{}).WaitFor(ctx, token, b.view)
}

// audit takes the entries from the log, and the balances from the view.
func (b *bank) audit(ctx context.Context, sent tally) error {
	var got books
	sums := map[string]int64{}
	for recorded, err := range b.app.Store().ReadAll(ctx, eventstore.Position{}, eventstore.Filter{}) {
		if err != nil {
			return err
		}
		e, err := eventstore.DecodeAs[event](events, recorded)
		if err != nil {
			return err
		}
		sums[e.Stream.ID] += e.Payload.change()
		switch entry := e.Payload.(type) {
		case withdrawn:
			got.Debits++
			got.Debited += entry.Cents
		case deposited:
			got.Credits++
			got.Credited += entry.Cents
		}
	}
	rows, err := b.pool.Query(ctx, "SELECT key, value::bigint FROM readmodels.balances")
	if err != nil {
		return err
	}
	var id string
	var balance int64
	_, err = pgx.ForEachRow(rows, []any{&id, &balance}, func() error {
		got.Money += balance
		if balance < 0 || balance != sums[id] {
			got.WrongBalances++
		}
		return nil
	})
	if err != nil {
		return err
	}
	return got.audit("Daybook", sent)
}
