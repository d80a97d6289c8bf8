package moving

import (
	"context"
	"path/filepath"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/projection"
)

type (
	Opened struct {
		Owner string `privacy:"subject"`
		Name  string `privacy:"personal"`
	}
	Deposited struct{ Cents int64 }
	Withdrawn struct{ Cents int64 }
	Withdraw  struct{ Cents int64 }
)

type Account struct {
	Name    string
	Balance int64
}

func (a Account) Evolve(event any) Account {
	switch e := event.(type) {
	case Opened:
		a.Name = e.Name
	case Deposited:
		a.Balance += e.Cents
	case Withdrawn:
		a.Balance -= e.Cents
	}
	return a
}

var accountType = aggregate.Define("account", Account.Evolve, eventstore.NewCatalog(
	eventstore.TypeOf[Opened]("account.opened"),
	eventstore.TypeOf[Deposited]("account.deposited"),
	eventstore.TypeOf[Withdrawn]("account.withdrawn"),
))

var accountView = projection.View[string, Account]{Name: "accounts", Version: 1, Folds: projection.StateOf(accountType)}

// target is the migrated application into which a history moves.
type target struct {
	t        *testing.T
	pool     *pgxpool.Pool
	app      *daybook.App
	accounts *aggregate.Repository[Account, any]
}

func newTarget(t *testing.T) target {
	keyset := filepath.Join(t.TempDir(), "keyset.json")
	livetest.Check(t, privacy.AddLocalKey(keyset))
	pool := pgtest.New(t)
	app := daybook.New(pool, daybook.Config{Privacy: privacy.Config{KMS: privacy.LocalKeyset(keyset)}})
	t.Cleanup(app.Close)
	accounts := daybook.Aggregate(app, accountType)
	daybook.Command(app, "account.withdraw", accounts, func(c Withdraw, _ Account) ([]any, error) { return []any{Withdrawn(c)}, nil })
	app.Project(accountView)
	livetest.Check(t, app.Migrate(t.Context()))
	return target{t, pool, app, accounts}
}

func (to target) wantAccount(id string, want Account, version eventstore.Version) {
	to.t.Helper()
	if got, err := to.accounts.Load(to.t.Context(), id); err != nil || got.State != want || got.Version != version {
		to.t.Fatalf("account %s is %+v at version %d, %v; want %+v at version %d", id, got.State, got.Version, err, want, version)
	}
}

// log returns all stored events.
func (to target) log() (events []eventstore.RecordedEvent) {
	to.t.Helper()
	store, err := to.app.Open(to.t.Context())
	livetest.Check(to.t, err)
	for e, err := range store.ReadAll(to.t.Context(), eventstore.Position{}, eventstore.Filter{}) {
		livetest.Check(to.t, err)
		events = append(events, e)
	}
	return events
}

// wantToContinue starts the App, withdraws one cent from an imported account, and checks its row in the view. It calls
// the further functions while the App runs.
func (to target) wantToContinue(id string, balance int64, further ...func(context.Context)) {
	to.t.Helper()
	livetest.Check(to.t, to.app.Run(to.t.Context(), func(ctx context.Context) error {
		reply, err := to.app.Send(ctx, id, Withdraw{1})
		if err != nil {
			return err
		}
		row, err := accountView.Get(ctx, to.pool, id, projection.AtLeast(reply.Token), projection.Within(livetest.Timeout))
		if err != nil || row.Balance != balance-1 {
			to.t.Errorf("the view has %+v, %v, want the balance %d", row, err, balance-1)
		}
		for _, f := range further {
			f(ctx)
		}
		return nil
	}))
}
