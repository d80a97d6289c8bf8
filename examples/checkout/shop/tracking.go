package shop

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/examples/checkout/checkout"
	"github.com/daybook-go/daybook/saga"
)

// region tracking

// WhereIs answers a customer's "where is my order?". Pass the token of the customer's last command to include its effect.
func WhereIs(ctx context.Context, app *daybook.App, id string, atLeast ...eventstore.Token) (string, error) {
	p, err := daybook.ReadSaga[checkout.Order](ctx, app, checkout.Name, id, atLeast...)
	switch {
	case err != nil:
		return "", err
	case p.Status == saga.Compensating || p.Status == saga.Compensated:
		return "cancelled: " + p.State.Explain(), nil
	case p.CancelRefused:
		return "on its way; it was too late to cancel", nil
	case p.Status == saga.Completed:
		return "on its way", nil
	}
	return cmp.Or(describeWait(p.Steps), "being prepared"), nil
}

// describeWait describes the first step that waits, also inside a seller's child. It returns "" if none does.
func describeWait(steps []saga.StepProgress) string {
	for _, step := range steps {
		if text := describeWait(step.Items); text != "" {
			return text
		}
		if step.Status == saga.Waiting {
			return fmt.Sprintf("in %s, at most until %s", step.Name, step.Until.Format(time.RFC822))
		}
	}
	return ""
}

// endregion
