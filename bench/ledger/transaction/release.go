//go:build release

package transaction

import (
	"context"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
)

// Register uses a handler, because release 0.7 has no daybook.Transaction.
func Register[C any](app *daybook.App, name string, decide func(*aggregate.Work, C) error) {
	daybook.Handle(app, name, func(ctx context.Context, _ string, c C) (bus.Reply, error) {
		receipt, err := aggregate.Transact(ctx, app.Store(), func(w *aggregate.Work) error { return decide(w, c) })
		return bus.Reply{Token: receipt.Token}, err
	})
}
