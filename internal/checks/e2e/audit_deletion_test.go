package e2e_test

import (
	"context"
	"errors"
	"slices"
	"testing"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/command/dispatch/commandadmin"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

func TestTenantDeletionFindsActionsOnExpiredCommands(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	type chore struct{}
	pool := pgtest.New(t, pgtest.WithShortCaches())
	app := apptest.Start(t, apptest.NewWithTenants(t, pool, func(app *daybook.App) {
		bus.Handle(app.Bus(), bus.TypeOf[chore]("chore", bus.WithoutKey()), func(context.Context, chore) (bus.Reply, error) {
			return bus.Reply{}, bus.Permanent(errors.New("broken"))
		})
	}))
	for _, tenant := range []string{"acme", "globex"} {
		id, err := app.Enqueue(apptest.AddTenant(t, app, tenant), "1", chore{})
		livetest.Check(t, err)
		livetest.Until(t, pool, "the command has failed", "SELECT EXISTS (SELECT FROM daybook.failed_commands WHERE tenant = $1)", tenant)
		_, err = commandadmin.Admin{DB: pool, Schema: "daybook"}.Cancel(t.Context(), id, "ops", "asked by "+tenant)
		livetest.Check(t, err)
	}
	livetest.Check(t, apptest.WaitIdle(t, app))
	livetest.Exec(t, pool, "DELETE FROM daybook.operations; UPDATE daybook.outbox SET topic = 'cleaned'") // as after their retention

	livetest.Check(t, app.Tenants().Suspend(t.Context(), "acme", "ops", "request"))
	_, err := app.Tenants().Delete(t.Context(), "acme", "ops", "request")
	livetest.Check(t, err)
	if got := livetest.QueryColumn[string](t, pool, "SELECT reason FROM daybook.command_actions"); !slices.Equal(got, []string{"asked by globex"}) {
		t.Errorf("the actions have the reasons %q, want only that of the other tenant", got)
	}
}
