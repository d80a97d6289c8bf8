package aggregate_test

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

var ErrFunds = errors.New("account: not enough money")

// Event is implemented by all events of an account.
//
//sumtype:decl
type Event interface{ isAccountEvent() }

type (
	Opened    struct{ Owner string }
	Deposited struct{ Cents int64 }
	Withdrawn struct{ Cents int64 }
)

func (Opened) isAccountEvent()    {}
func (Deposited) isAccountEvent() {}
func (Withdrawn) isAccountEvent() {}

// Account is the state that decisions need.
type Account struct {
	Owner   string
	Balance int64
}

func (a Account) Evolve(e Event) Account {
	switch e := e.(type) {
	case Opened:
		a.Owner = e.Owner
	case Deposited:
		a.Balance += e.Cents
	case Withdrawn:
		a.Balance -= e.Cents
	}
	return a
}

type (
	Open     struct{ Owner string }
	Deposit  struct{ Cents int64 }
	Withdraw struct{ Cents int64 }
)

func (c Open) Decide(a Account) ([]Event, error) {
	if a.Owner == c.Owner {
		return nil, nil // already open
	}
	return []Event{Opened{c.Owner}}, nil
}

func (c Deposit) Decide(Account) ([]Event, error) { return []Event{Deposited{c.Cents}}, nil }

func (c Withdraw) Decide(a Account) ([]Event, error) {
	if c.Cents > a.Balance {
		return nil, ErrFunds
	}
	return []Event{Withdrawn{c.Cents}}, nil
}

var Type = aggregate.Define("account", Account.Evolve, eventstore.NewCatalog(
	eventstore.TypeOf[Opened]("account.opened"), eventstore.TypeOf[Deposited]("account.deposited"),
	eventstore.TypeOf[Withdrawn]("account.withdrawn")))

// This example defines an account, and sends its commands through an App. In a real program, everything up to Type
// belongs in a domain package.
func Example() {
	livetest.Example(func(ctx context.Context, pool *pgxpool.Pool) error {
		app := daybook.New(pool, daybook.Config{})
		defer app.Close()
		accounts := daybook.Aggregate(app, Type)
		daybook.Command(app, "account.open", accounts, Open.Decide)
		daybook.Command(app, "account.deposit", accounts, Deposit.Decide)
		daybook.Command(app, "account.withdraw", accounts, Withdraw.Decide)
		if err := app.Migrate(ctx); err != nil {
			return err
		}

		for _, command := range []any{Open{Owner: "ada"}, Deposit{Cents: 100}, Withdraw{Cents: 40}} {
			if _, err := app.Send(ctx, "42", command); err != nil {
				return err
			}
		}
		_, err := app.Send(ctx, "42", Withdraw{Cents: 500})
		fmt.Println("refused:", errors.Is(err, ErrFunds))

		account, err := accounts.Load(ctx, "42")
		if err != nil {
			return err
		}
		fmt.Printf("version %d: %+v\n", account.Version, account.State)
		return nil
	})
	// Output:
	// refused: true
	// version 3: {Owner:ada Balance:60}
}
