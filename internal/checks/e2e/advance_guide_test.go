package e2e_test

import (
	"testing"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/saga"
)

func TestAdvanceGuide(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	register := apptest.WithSagas(renewalFlow(func(s renewals, fx *saga.Effects) { fx.Send("pay", s.Order, apptest.Pay{}) }))
	// region advance
	start := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	app := daybooktest.StartAt(t, start, daybook.Config{}, register)
	if _, err := app.Send(t.Context(), "42", apptest.Place{Cents: 500}); err != nil {
		t.Fatal(err)
	}
	app.Advance(t, 90*24*time.Hour) // a timer of 30 days fires three times
	// endregion
	var payments int
	err := app.Pool.QueryRow(t.Context(), "SELECT count(*) FROM daybook.events WHERE type = 'order.paid'").Scan(&payments)
	if err != nil || payments != 3 {
		t.Errorf("got %d payments and the error %v, want 3", payments, err)
	}
}
