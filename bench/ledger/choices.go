package ledger

import (
	"context"
	"errors"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/projection"
)

// Choice says how a bank differs from a default App.
type Choice struct {
	Name    string
	MinRate float64 // divided by the default App's

	Config        daybook.Config
	Inline        bool // the view of balances is inline
	UnrelatedView bool // the App also has [UnrelatedView]
	UnexportedMap bool // an account keeps its balance in an unexported map
	PoolHook      bool // the pool has a PrepareConn that does nothing
}

type branchOpened struct{}

// UnrelatedView is an inline view of an event that no benchmark appends.
var UnrelatedView = projection.View[string, int64]{
	Name: "branches", Version: 1, Inline: true,
	Events: eventstore.NewCatalog(eventstore.TypeOf[branchOpened]("branch.opened")),
	Folds: []projection.Fold[string, int64]{
		projection.On(projection.ByStream, func(n int64, _ projection.Event[branchOpened]) int64 { return n + 1 }),
	},
}

const currency = "EUR"

type wallet struct{ byCurrency map[string]int64 }

func (w wallet) apply(e event) wallet {
	if w.byCurrency == nil {
		w.byCurrency = map[string]int64{}
	}
	w.byCurrency[currency] += e.change()
	return w
}

func walletAccounts(app *daybook.App) decider {
	repository := daybook.Aggregate(app, aggregate.Define("account", wallet.apply, events))
	return func(w *aggregate.Work, id string, decide func(int64) ([]event, error)) error {
		return repository.In(w, id).Decide(func(state wallet) ([]event, error) { return decide(state.byCurrency[currency]) })
	}
}

// Measure compares the choice with a default App, without and with a hot account. Each App has its own database.
func (c Choice) Measure(ctx context.Context, rig Rig) (results []Result, err error) {
	const against = "a default App"
	var banks []*bank
	var sides []*contestant
	for _, choice := range []Choice{c, {Name: against}} {
		pool, openErr := choice.newPool(ctx, rig)
		if openErr != nil {
			return nil, openErr
		}
		defer pool.Close()
		bank, stop, openErr := openBank(ctx, pool, choice)
		if openErr != nil {
			return nil, openErr
		}
		defer func() { err = errors.Join(err, stop()) }()
		banks = append(banks, bank)
		sides = append(sides, newContestant(ctx, choice.Name, bank.sendUntilCurrent))
	}
	// Hot comes last, because the long stream that it leaves would slow an App without a cache.
	for _, entry := range []Entry{Spread, Hot} {
		work := load{Callers: callerCount, Accounts: accounts, Hot: entry.hot, Duration: rig.Slot * 3 / 4}
		if err := rig.race(work, sides...); err != nil {
			return nil, err
		}
		results = append(results, Result{
			Name: c.Name + ", " + entry.name, Against: against, Bound: c.MinRate, Rounds: ratios(sides[0].rates, sides[1].rates),
		})
	}
	return results, errors.Join(banks[0].audit(ctx, sides[0].total), banks[1].audit(ctx, sides[1].total))
}

func (c Choice) newPool(ctx context.Context, rig Rig) (*pgxpool.Pool, error) {
	database, err := rig.Database()
	if err != nil {
		return nil, err
	}
	cfg := database.Config()
	if c.PoolHook {
		cfg.PrepareConn = func(context.Context, *pgx.Conn) (bool, error) { return true, nil }
	}
	return pgxpool.NewWithConfig(ctx, cfg)
}
