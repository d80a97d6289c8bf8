package docs

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/privacy/erasure"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/saga"
)

// These snippets are compiled, but not run.

type Refund struct{ Sum int64 }

func (Refund) Decide(int64) ([]any, error) { return nil, nil }

func _(app *daybook.App, fines *aggregate.Repository[int64, any], refunds *saga.Process[Refund]) {
	// region stored
	rename := eventstore.RenameField(1, "Amount", "Sum")
	refunds.StateUpcasters = []eventstore.TypeOption{rename} // a field of saga.Process and saga.Flow
	daybook.CommandWith(app, "fine.refund", fines, Refund.Decide, bus.Upcasters(rename))
	// endregion
}

// region tags

type Registered struct {
	Customer string    `privacy:"subject"`
	Email    string    `privacy:"personal"`
	Born     time.Time `privacy:"personal"`
	Erased   bool      `privacy:"erased"` // optional: true once the subject is forgotten
	Plan     string
}

// endregion

func _(ctx context.Context, app *daybook.App) (erasure.Status, error) {
	// region forget
	status, err := app.Forget(ctx, "customer-42", "support", "request 1187") // subject, actor, reason
	// endregion
	return status, err
}

func _(contacts *projection.Projection) {
	// region onforget
	contacts.OnForget = func(ctx context.Context, tx pgx.Tx, subject string) error {
		_, err := tx.Exec(ctx, "DELETE FROM contacts WHERE customer = $1", subject)
		return err
	}
	// endregion
}
