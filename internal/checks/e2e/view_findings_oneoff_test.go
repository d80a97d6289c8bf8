package e2e_test

import (
	"testing"

	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection/admin"
)

func TestRebuildClearsTheFindingOfAProgramThatHasEnded(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	view := apptest.OrderStatus.Name
	pool := pgtest.New(t)
	app := apptest.Start(t, apptest.New(t, pool, apptest.RegisterShop))
	apptest.PlaceOrder(t, app, "1")
	livetest.Check(t, apptest.WaitIdle(t, app))
	livetest.Until(t, pool, "the first audit ends", "SELECT EXISTS (SELECT FROM daybook.findings WHERE kind = 'audit')")
	livetest.Exec(t, pool, "DELETE FROM readmodels."+view+"_v1")

	oneOff := apptest.New(t, pool, apptest.RegisterShop)
	livetest.Eventually(t, "the audit finds the missing row", func() bool {
		found, err := oneOff.Findings(t.Context())
		livetest.Check(t, err)
		return len(found) > 0
	})
	oneOff.Close()
	wantStoredFindings(t, pool, "view-differs-from-replay:"+view)

	ops := admin.New(pool, "")
	livetest.Check(t, ops.Rebuild(t.Context(), view))
	livetest.Until(t, pool, "the row is back", "SELECT EXISTS (SELECT FROM readmodels."+view+")")
	wantStoredFindings(t, pool)
}
