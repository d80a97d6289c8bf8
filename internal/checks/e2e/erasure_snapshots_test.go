package e2e_test

import (
	"context"
	"testing"

	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/snapshot"
)

// The process that saves may die at once, so the store itself must refuse the snapshot.
func TestStoreRefusesASnapshotThatAnErasureHasOvertaken(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	fx := newShortPrivacyFixture(t)
	app := withCards(fx.newBareApp(true))
	livetest.Check(t, app.Migrate(t.Context()))
	tenants := map[string]context.Context{"acme": apptest.AddTenant(t, app.App, "acme"), "acme-2": apptest.AddTenant(t, app.App, "acme-2")}
	_, err := app.Forget(tenants["acme"], "ann", "support", "test")
	livetest.Check(t, err)
	for tenant, ctx := range tenants {
		for _, fingerprint := range []string{"f", "f+e0", "f+e1"} {
			taken := snapshot.Snapshot{Stream: cardType.Stream("ann").InTenant(tenant), Fingerprint: fingerprint, Version: 1}
			livetest.Check(t, app.Store().Save(ctx, taken, 1))
		}
	}
	got := livetest.QueryValue[string](t, fx.pool, `
SELECT string_agg(stream_id || ' ' || fingerprint, ', ' ORDER BY stream_id COLLATE "C", fingerprint COLLATE "C") FROM daybook.stream_snapshots`)
	if want := "card-acme-2/ann f, card-acme-2/ann f+e0, card-acme-2/ann f+e1, card-acme/ann f, card-acme/ann f+e1"; got != want {
		t.Errorf("got the snapshots %q, want %q", got, want)
	}
}
