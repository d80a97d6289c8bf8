package e2e_test

import (
	"context"
	"fmt"
	"path/filepath"
	"testing"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection"
)

func TestWatcherGetsTheErasedRow(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	keyset, pool := filepath.Join(t.TempDir(), "keyset.json"), pgtest.New(t)
	livetest.Check(t, privacy.AddLocalKey(keyset))
	view := projection.View[string, Customer]{
		Name: "customers", Version: 1, Events: CustomerType.Catalog(),
		Folds: []projection.Fold[string, Customer]{
			projection.On(projection.ByStream, func(c Customer, e projection.Event[Registered]) Customer { return c.Evolve(e.Payload) }),
		},
	}
	app := daybook.New(pool, daybook.Config{Privacy: privacy.Config{KMS: privacy.LocalKeyset(keyset)}})
	customers := daybook.Aggregate(app, CustomerType)
	app.Project(view)
	livetest.Check(t, app.Migrate(t.Context()))
	livetest.Check(t, app.Run(t.Context(), func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, livetest.Timeout)
		defer cancel()
		result, err := customers.Handle(ctx, "42", func(Customer) ([]Registered, error) {
			return []Registered{{Customer: "customer-42", Email: "ada@example.com", Plan: "pro"}}, nil
		})
		if err != nil {
			return err
		}
		want := Customer{"ada@example.com", "pro"}
		for row, err := range view.Watch(ctx, pool, "42", projection.AtLeast(result.Token)) {
			if row != want || err != nil {
				return fmt.Errorf("got %+v, %w; want %+v", row, err, want)
			}
			if want.Email = privacy.ErasedFor("customer-42"); row == want {
				break
			}
			if _, err := app.Forget(ctx, "customer-42", "support", "erasure request"); err != nil {
				return err
			}
		}
		return nil
	}))
}
