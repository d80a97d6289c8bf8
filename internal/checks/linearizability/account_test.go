package linearizability

import (
	"errors"
	"testing"

	"go.uber.org/goleak"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

func TestMain(m *testing.M) {
	livetest.RunChild(runBankChild)
	// The driver's background reader briefly outlives a closed connection.
	goleak.VerifyTestMain(m, goleak.IgnoreAnyFunction("github.com/jackc/pgx/v5/pgconn/internal/bgreader.(*BGReader).bgRead"))
}

var ErrFunds = errors.New("account: not enough money")

type Event interface{ isAccountEvent() }

type (
	Deposited struct{ Cents int64 }
	Withdrawn struct{ Cents int64 }
)

func (Deposited) isAccountEvent() {}
func (Withdrawn) isAccountEvent() {}

type Account struct{ Balance int64 }

func (a Account) Evolve(e Event) Account {
	switch e := e.(type) {
	case Deposited:
		a.Balance += e.Cents
	case Withdrawn:
		a.Balance -= e.Cents
	}
	return a
}

var (
	deposited = eventstore.TypeOf[Deposited]("account.deposited")
	withdrawn = eventstore.TypeOf[Withdrawn]("account.withdrawn")
	catalog   = eventstore.NewCatalog(deposited, withdrawn)

	// mergingAccounts is the account type with merge rules.
	mergingAccounts = aggregate.Define("account", Account.Evolve, catalog,
		aggregate.Unaffected(deposited, deposited, withdrawn), aggregate.Unaffected(withdrawn, deposited),
		aggregate.Refuses("funds", ErrFunds))
)

type accountResult = aggregate.Result[Account]

func key(name string, opts ...aggregate.KeyOption) aggregate.HandleOption {
	return aggregate.WithIdempotencyKey(name, aggregate.ForRequest(nil), opts...)
}
