package tenants

import (
	"testing"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

func TestTargetCleansWhatAnEarlierDeletionHasMissed(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pools := shardsPools{"s1": newDatabase(t), "s2": newDatabase(t)}
	cfg := moveConfig(t)
	cfg.Accept = []string{"deletion-unchecked"}
	s, acme := moveStart(t, pools, cfg, func(app *daybook.App) { apptest.RegisterOrders(app) })
	livetest.Check(t, shardsPlace(acme, s, "acme", "deleted"))
	stream := apptest.OrderType.Stream("deleted")
	_, err := s.Apps()["s1"].DeleteStream(acme, stream, "ops", "test")
	livetest.Check(t, err)
	// The source has looked for such erasures at its start, and does so again only after ten minutes.
	livetest.Exec(t, pools["s1"], `
UPDATE daybook.erasures SET statistics_due = NULL, statistics_kept = NULL;
INSERT INTO daybook.operations (id, scope, type, state, reason, stream, finished_at)
VALUES (gen_random_uuid(), 'acme/', 'order.place', 'refused', 'no credit for Ann', 'order-deleted', now())`)

	livetest.Check(t, s.Move(t.Context(), "acme", "s2"))
	_, err = s.Apps()["s2"].DeleteStream(acme, stream, "ops", "test")
	livetest.Check(t, err)
	if got := livetest.QueryValue[string](t, pools["s2"], "SELECT reason FROM daybook.operations WHERE state = 'refused'"); got != "[erased]" {
		t.Errorf("the target has the refusal %q, want it erased", got)
	}
}
