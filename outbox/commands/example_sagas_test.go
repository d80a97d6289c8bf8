package commands_test

import (
	"context"
	"fmt"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/command/dispatch"
	"github.com/daybook-go/daybook/internal/saga/sagamanager"
	"github.com/daybook-go/daybook/outbox/commands"
)

var _ sagamanager.Sender = (*dispatch.SagaSender)(nil)

// TakeBack undoes a bonus.
type TakeBack struct{ Cents int64 }

// The handler of an undo can skip its work if the original command is known to have had no effect. This example calls
// the handler without a dispatcher, so known is false.
func ExampleWasCarriedOut() {
	takeBack := func(ctx context.Context, _ string, t TakeBack) (bus.Reply, error) {
		switch done, known := commands.WasCarriedOut(ctx); {
		case known && !done:
			fmt.Println("there is nothing to take back, and never will be")
		default:
			fmt.Println("take back", t.Cents, "if the bonus is there")
		}
		return bus.Reply{}, nil
	}
	register := func(app *daybook.App) { daybook.Handle(app, "account.take-back", takeBack, bus.WithoutKey()) }
	withApp(register, func(ctx context.Context, app *daybook.App) error {
		_, err := app.Send(ctx, "42", TakeBack{500})
		return err
	})
	// Output: take back 500 if the bonus is there
}
