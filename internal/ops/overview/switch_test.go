package overview_test

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

func TestHeldUpSwitchNamesTransaction(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := pgtest.New(t)
	s := system{t, pool, pool}
	deploy := func(version int) {
		view := apptest.StatusView("order_status")
		view.Version, view.CompatibleWith = version, version-1
		apptest.Start(t, apptest.New(t, pool, func(app *daybook.App) { app.Project(view) }))
	}
	deploy(1)
	tx, err := pool.Begin(t.Context())
	livetest.Check(t, err)
	defer func() { _ = tx.Rollback(context.WithoutCancel(t.Context())) }()
	livetest.Exec(t, tx, "SELECT FROM readmodels.order_status")
	deploy(2)

	want := fmt.Sprintf("An open transaction (process %d) has held up the switch of projection order_status", tx.Conn().PgConn().PID())
	problems := func() string { return fmt.Sprint(s.read().Attention()) }
	livetest.Eventually(t, "the status names the transaction", func() bool { return strings.Contains(problems(), want) }, problems)
	livetest.Check(t, tx.Rollback(t.Context()))
	livetest.Until(t, pool, "version 2 is active", "SELECT role = 'active' FROM daybook.projection_versions WHERE version = 2")
	livetest.Eventually(t, "nothing needs attention", func() bool { return problems() == "[]" }, problems)
}
