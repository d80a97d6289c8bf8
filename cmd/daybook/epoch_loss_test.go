package main

import (
	"errors"
	"testing"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/mirrortest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection"
)

// The log loses its end on the same timeline, as after the restore of a disk snapshot.
func TestSeenLossWarnsUntilItIsAccepted(t *testing.T) {
	t.Parallel()
	ctx, pool := t.Context(), pgtest.New(t)
	db := " --database '" + pgtest.URL(pool) + "'"
	store := livetest.Store(t, pool, pgstore.Config{})
	placed, err := apptest.Events.Encode(apptest.Placed{})
	livetest.Check(t, err)
	for _, id := range []string{"1", "2"} {
		_, err := store.Append(ctx, eventstore.To(apptest.OrderType.Stream(id), eventstore.NoStream, placed))
		livetest.Check(t, err)
	}
	_, err = store.SafeHead(ctx)
	livetest.Check(t, err)
	wantRun(t, "status --fail-on warning"+db, 0)

	livetest.Exec(t, pgtest.Superuser(t, pool), `
SET LOCAL session_replication_role = replica;
DELETE FROM daybook.events WHERE position > 1;
DELETE FROM daybook.streams WHERE stream_id = 'order-2'`)
	if _, err := store.SafeHead(ctx); !errors.Is(err, eventstore.ErrHistory) {
		t.Fatalf("got %v, want ErrHistory", err)
	}
	livetest.Until(t, pool, "the loss is recorded", "SELECT EXISTS (SELECT FROM daybook.findings)")
	livetest.Exec(t, pool, "UPDATE daybook.findings SET checked_at = checked_at - interval '1 year'")
	wantRun(t, "status --fail-on warning"+db, 3, "has lost commits")
	wantRun(t, "check --findings"+db, 1, "finding commits-lost:1", "accept-loss 1")

	wantRun(t, "epoch accept-loss 2"+db, 1, `no loss is named "2"`)
	wantRun(t, "epoch accept-loss commits-lost:1"+db, 0)
	wantRun(t, "check --findings"+db, 0, "accepted finding commits-lost:1")
	wantRun(t, "status --fail-on warning"+db, 0, "!has lost commits")
}

func TestNewEpochIsASuspectedLossThatNamesTheMirrors(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	ctx, pool := t.Context(), pgtest.New(t)
	db := " --database '" + pgtest.URL(pool) + "'"
	newApp := func(accept ...string) *daybook.App {
		app := daybook.New(pool, daybook.Config{Accept: accept, Logger: new(livetest.LogBuffer).Logger()})
		t.Cleanup(app.Close)
		app.Project(apptest.OrderStatus)
		app.Mirror(projection.NewMirror("search", apptest.OrderStatus, new(mirrortest.Target[string, apptest.Order]).Apply))
		livetest.Check(t, app.Migrate(ctx))
		return app
	}
	newApp()
	wantRun(t, "epoch keep"+db, 0)
	wantRun(t, "check --findings --fail-on suspicion"+db, 0, "no findings")

	wantRun(t, "epoch new --no-erasures"+db, 0)
	wantRun(t, "check --findings"+db, 0, "finding commits-lost:epoch-", "mirrors: search", "earlier Revision", "!call Resend")
	wantRun(t, "check --findings --fail-on suspicion"+db, 1)
	found, err := newApp().Findings(ctx)
	if err != nil || len(found) != 1 || found[0].Accepted || !found[0].Suspicion {
		t.Fatalf("got %v (error %v), want one open suspicion", found, err)
	}
	id := found[0].ID()
	if found, err = newApp(id).Findings(ctx); err != nil || len(found) != 1 || !found[0].Accepted {
		t.Fatalf("got %v (error %v), want it accepted", found, err)
	}
	if found, err = newApp().Findings(ctx); err != nil || len(found) != 0 {
		t.Errorf("the next release has the findings %v (error %v), want none", found, err)
	}
	wantRun(t, "check --findings --fail-on suspicion"+db, 0, "accepted finding "+id)

	wantRun(t, "epoch new --no-erasures"+db, 0)
	wantRun(t, "check --findings --fail-on suspicion"+db, 1)
}
