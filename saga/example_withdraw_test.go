package saga_test

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/saga/sagamanager"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/admin"
)

// After version 2 was installed and rolled back, an operator withdraws it so that processes with version 1 can
// continue.
func Example_withdraw() {
	livetest.Example(func(ctx context.Context, pool *pgxpool.Pool, _ *postgres.Store) error {
		next := saga.Define(saga.Process[Membership]{
			Name: "welcome", Version: 2, Events: memberEvents, Start: saga.StartOn(joined),
			Steps: []saga.Step[Membership]{{Name: "print-card", Do: saga.Send(Membership.print), Pivot: true}},
		})
		if err := sagamanager.Install(ctx, pool, welcome, next); err != nil {
			return err
		}
		operator := admin.Operator{DB: pool, Actor: "ann", Reason: "2.0 is rolled back"}
		if err := operator.Withdraw(ctx, "welcome", 1); err != nil {
			return err
		}
		fmt.Println(operator.Withdraw(ctx, "welcome", 1))
		return nil
	})
	// Output: saga: withdraw refused: the newest version of "welcome" is 1
}
