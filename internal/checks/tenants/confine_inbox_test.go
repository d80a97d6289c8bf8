package tenants

import (
	"context"
	"slices"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/outbox/inbox"
	"github.com/daybook-go/daybook/projection"
)

// The table has a policy of the application, which hides all rows. It must not begin to apply to the owner.
func TestInboxHandlersOfAnOwnerReachOnlyTheirTenant(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := ownerRole(t, newDatabase(t))
	journal := tableProjection("journal", "tenant text, n int", func(context.Context, pgx.Tx, projection.Event[meterRead]) error { return nil })
	livetest.Check(t, confinedApp(t, pool, journal).Migrate(t.Context()))
	livetest.Exec(t, pool, `
INSERT INTO journal_v1.journal VALUES ('acme', 1), ('globex', 2);
CREATE POLICY nobody ON journal_v1.journal USING (false)`)

	broker := gochannel.NewGoChannel(gochannel.Config{Persistent: true}, watermill.NopLogger{})
	t.Cleanup(func() { _ = broker.Close() })
	statements := map[string]string{
		"multiply": "UPDATE readmodels.journal SET n = n * 10",
		"intrude":  "INSERT INTO readmodels.journal VALUES ('globex', 9)",
		"bypass":   "SELECT FROM journal_v1.journal",
	}
	app := confinedApp(t, pool, journal)
	app.Relay(broker)
	app.Inbox(broker, inbox.Config{Name: "mail", Topic: "mail", Attempts: 1}, func(ctx context.Context, tx pgx.Tx, m inbox.Message) error {
		_, err := tx.Exec(ctx, statements[m.Type])
		return err
	})
	apptest.Start(t, app)
	acme := apptest.AddTenant(t, app, "acme")
	for name := range statements {
		livetest.Check(t, pgx.BeginFunc(acme, pool, func(tx pgx.Tx) error {
			return app.WithTx(tx).Publish(acme, outbox.Message{Topic: "mail", Key: "mail-" + name, Type: name})
		}))
	}
	livetest.Until(t, pool, "the write for another tenant fails", "SELECT count(*) = 1 FROM daybook.letters WHERE errors::text LIKE '%row of another tenant%'")
	livetest.Until(t, pool, "the read of all tenants fails", "SELECT count(*) = 1 FROM daybook.letters WHERE errors::text LIKE '%has the rows of all tenants%'")
	livetest.Until(t, pool, "the own row is changed", "SELECT count(*) = 1 FROM journal_v1.journal WHERE n = 10")
	if got := livetest.QueryColumn[int](t, pool, "SELECT n FROM journal_v1.journal ORDER BY n"); !slices.Equal(got, []int{2, 10}) {
		t.Errorf("got %v, want the row of globex as it was", got)
	}
}
