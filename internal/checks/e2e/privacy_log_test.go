package e2e_test

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection"
)

func TestStopLogsNoErrorOfAPersonalEvent(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	const email = "ada@example.com"
	keyset, pool := filepath.Join(t.TempDir(), "keyset.json"), pgtest.New(t)
	livetest.Check(t, privacy.AddLocalKey(keyset))
	var log livetest.LogBuffer
	app := daybook.New(pool, daybook.Config{
		Logger: log.Logger(), Privacy: privacy.Config{KMS: privacy.LocalKeyset(keyset)},
		Projections: projection.Config{OnFailure: projection.Stop, Attempts: 2},
	})
	customers := daybook.Aggregate(app, CustomerType)
	app.Project(projection.Projection{Name: "mailing", Version: 1, ForeignTables: true, Effects: projection.FromBeginning, Events: CustomerType.Catalog(), Handlers: []projection.Handler{
		projection.Handle(func(_ context.Context, _ pgx.Tx, e projection.Event[Registered]) error {
			return fmt.Errorf("cannot reach %s", e.Payload.Email)
		}),
	}})
	livetest.Check(t, app.Migrate(t.Context()))
	stop := livetest.Start(t, func(ctx context.Context) error { return app.Run(ctx) })
	_, err := customers.Handle(t.Context(), "42", func(Customer) ([]Registered, error) {
		return []Registered{{Customer: "customer-42", Email: email}}, nil
	})
	livetest.Check(t, err)
	livetest.Eventually(t, "the stored reason of the stop", func() bool {
		return len(livetest.QueryColumn[string](t, pool, "SELECT consumer FROM daybook.consumers WHERE reason LIKE '%cannot reach%'")) > 0
	})
	stop()
	if got := log.String(); strings.Contains(got, email) || !strings.Contains(got, "consumer stopped") || !strings.Contains(got, "customer-42") {
		t.Errorf("want the stop and its stream in the log, without the address; got:\n%s", got)
	}
}
