package e2e_test

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/command/dispatch/commandadmin"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/internal/worker/registry"
	"github.com/daybook-go/daybook/projection/admin"
	"github.com/daybook-go/daybook/saga"
)

// startUntilReplaced is [apptest.Start] for an App that another release replaces.
func startUntilReplaced(t *testing.T, app *daybook.App) (stop func()) {
	t.Helper()
	livetest.Check(t, app.Migrate(t.Context()))
	stop = livetest.Start(t, func(ctx context.Context) error { return app.Run(ctx) })
	livetest.Eventually(t, "the App starts", func() bool { return app.Health(t.Context()).State != "starting" })
	return stop
}

// refundedOrder is a saga whose first step is called and then undone. calls counts both.
func refundedOrder(version int, step string, calls *atomic.Int64) saga.Definition {
	count := saga.Call(func(context.Context, chargedOrder, saga.Invocation) (int64, error) { return calls.Add(1), nil }, nil)
	return saga.Define(saga.Process[chargedOrder]{
		Name: "order", Version: version, Events: apptest.Events,
		Start: saga.StartOn(func(e saga.Event[apptest.Placed]) chargedOrder { return chargedOrder{e.Stream.ID} }),
		Steps: []saga.Step[chargedOrder]{
			{Name: step, Do: count, Undo: count},
			{Name: "ship", Pivot: true, Do: saga.Call(func(context.Context, chargedOrder, saga.Invocation) (struct{}, error) {
				return struct{}{}, bus.Refuse("sold_out", errors.New("sold out"))
			}, nil)},
		},
	})
}

func pauseCommandType(t *testing.T, pool *pgxpool.Pool, commandType string) {
	t.Helper()
	_, err := commandadmin.Admin{DB: pool, Schema: "daybook"}.Pause(t.Context(), commandType, "ada", "incident")
	livetest.Check(t, err)
}

func resumeCommandType(t *testing.T, pool *pgxpool.Pool, commandType string) {
	t.Helper()
	_, err := commandadmin.Admin{DB: pool, Schema: "daybook"}.Resume(t.Context(), commandType, "ada", "it is over")
	livetest.Check(t, err)
}

func TestPausedCallStaysPausedInEveryVersion(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := pgtest.New(t)
	operator := commandadmin.Admin{DB: pool, Schema: "daybook"}
	var calls atomic.Int64
	wantHeld := func(call string, wantCalls int64) {
		t.Helper()
		want := []string{"saga.order.v1." + call, "saga.order.v2." + call}
		livetest.Until(t, pool, "both calls wait", "SELECT count(*) = 2 FROM daybook.queued_commands WHERE type = ANY ($1) AND claim IS NULL", want)
		types, err := operator.Types(t.Context(), "")
		livetest.Check(t, err)
		records, err := operator.LastPauses(t.Context())
		livetest.Check(t, err)
		for _, name := range want {
			listed := slices.ContainsFunc(types, func(c commandadmin.Type) bool {
				return c.Type == name && !c.PausedAt.IsZero() && c.Waits[0].For == "pause"
			})
			if !listed || !slices.Contains(records, commandadmin.PauseRecord{Type: name, Actor: "ada", Reason: "incident"}) {
				t.Errorf("%s is not shown as paused by ada: %+v, %+v", name, types, records)
			}
		}
		if got := calls.Load(); got != wantCalls {
			t.Fatalf("got %d calls while %s is paused, want %d", got, call, wantCalls)
		}
	}
	first := apptest.New(t, pool, apptest.WithSagas(refundedOrder(1, "charge", &calls)))
	livetest.Check(t, first.Migrate(t.Context()))
	pauseCommandType(t, pool, "saga.order.v1.charge")
	stop := startUntilReplaced(t, first)
	apptest.PlaceOrder(t, first, "1")
	livetest.Until(t, pool, "the call waits", "SELECT count(*) = 1 FROM daybook.queued_commands")
	stop()

	second := apptest.Start(t, apptest.New(t, pool, apptest.WithSagas(refundedOrder(1, "charge", &calls), refundedOrder(2, "charge", &calls))))
	apptest.PlaceOrder(t, second, "2")
	wantHeld("charge", 0)

	pauseCommandType(t, pool, "saga.order.v2.charge.undo") // it holds the older version too, as a rollback needs
	resumeCommandType(t, pool, "saga.order.v2.charge")
	wantHeld("charge.undo", 2)
	resumeCommandType(t, pool, "saga.order.v1.charge.undo")
	livetest.Until(t, pool, "both orders are refunded", "SELECT count(*) = 2 FROM daybook.sagas WHERE state = 'compensated'")
}

func TestPausedProjectionStaysPausedInANewVersion(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := pgtest.New(t)
	release := func(version, segments int) *daybook.App {
		view := apptest.StatusView("status")
		view.Version, view.CompatibleWith = version, version-1
		view.Segments = segments
		app := apptest.New(t, pool, func(app *daybook.App) {
			apptest.RegisterOrders(app)
			app.Project(view)
		})
		livetest.Check(t, app.Migrate(t.Context()))
		return app
	}
	apptest.PlaceOrder(t, release(1, 1), "1")
	livetest.Check(t, admin.New(pool, "").Pause(t.Context(), "status", 0))
	release(1, 2)
	app := apptest.Start(t, release(2, 2))
	livetest.Eventually(t, "the new release is ready", func() bool { return app.Health(t.Context()).Ready })
	if got := livetest.QueryValue[string](t, pool, "SELECT string_agg(state, ' ') FROM daybook.consumers WHERE consumer = 'status'"); got != "paused paused" {
		t.Fatalf("the versions are %q, want both paused", got)
	}
	livetest.Check(t, admin.New(pool, "").Resume(t.Context(), "status", 0))
	livetest.Until(t, pool, "version 2 is active", "SELECT role = 'active' FROM daybook.projection_versions WHERE consumer = 'status' AND version = 2")
}

func TestPausedInboxStaysPausedInANewVersion(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	livetest.Check(t, apptest.New(t, pool, func(*daybook.App) {}).Migrate(t.Context()))
	register := func(version int) {
		ref := registry.Ref{Store: "daybook", Name: "prices", Version: version}
		livetest.Check(t, registry.Register(t.Context(), pool, ref, registry.Spec{Kind: registry.Inbox, Segments: 1}))
	}
	register(1)
	livetest.Exec(t, pool, "UPDATE daybook.consumers SET state = 'paused' WHERE consumer = 'prices'")
	register(2)
	if got := livetest.QueryValue[string](t, pool, "SELECT state FROM daybook.consumers WHERE consumer = 'prices' AND version = 2"); got != "paused" {
		t.Errorf("version 2 is %s, want it paused", got)
	}
}
