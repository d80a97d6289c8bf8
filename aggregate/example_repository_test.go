package aggregate_test

import (
	"context"
	"fmt"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore/memory"
)

// Without an App, a repository needs only an event store.
func ExampleRepository_Handle() {
	ctx := context.Background()
	accounts := aggregate.NewRepository(memory.New(memory.Config{}), Type)

	for _, decide := range []func(Account) ([]Event, error){
		Open{Owner: "ada"}.Decide,
		Deposit{Cents: 100}.Decide,
		Withdraw{Cents: 40}.Decide,
		Withdraw{Cents: 500}.Decide,
		Open{Owner: "ada"}.Decide,
	} {
		result, err := accounts.Handle(ctx, "42", decide)
		fmt.Printf("version %d, %d written, balance %d, error: %v\n", result.Version, result.Written, result.State.Balance, err)
	}
	// Output:
	// version 1, 1 written, balance 0, error: <nil>
	// version 2, 1 written, balance 100, error: <nil>
	// version 3, 1 written, balance 60, error: <nil>
	// version 3, 0 written, balance 60, error: account: not enough money
	// version 3, 0 written, balance 60, error: <nil>
}
