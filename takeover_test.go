package daybook_test

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/internal/worker/registry"
	"github.com/daybook-go/daybook/projection"
)

// replicaViews are a view whose workers compete for one lease, and one whose segments are divided between processes.
func replicaViews() []projection.View[string, apptest.Order] {
	divided := apptest.StatusView("divided")
	divided.Segments = 4
	return []projection.View[string, apptest.Order]{apptest.OrderStatus, divided}
}

// newReplica returns an App whose leases outlast every test.
func newReplica(pool *pgxpool.Pool, store postgres.Config) *daybook.App {
	app := daybook.New(pool, daybook.Config{Lease: time.Hour, Store: store, Logger: slog.New(slog.DiscardHandler)})
	apptest.RegisterOrders(app)
	for _, view := range replicaViews() {
		app.Project(view)
	}
	app.Sagas(apptest.CheckoutSaga("checkout", 1))
	return app
}

// runOwner is the child process of the tests below.
func runOwner(ctx context.Context, w livetest.Worker) error {
	cfg := w.Pool.Config()
	cfg.ConnConfig.RuntimeParams["application_name"] = "owner"
	pool, err := pgxpool.NewWithConfig(ctx, cfg)
	if err != nil {
		return err
	}
	return newReplica(pool, postgres.Config{SessionPooler: w.Role == "pooled"}).Run(ctx)
}

// startOwner returns a process that holds all leases, and a replica that has not been started.
func startOwner(t *testing.T, role string) (*livetest.Process, *daybook.App, *pgxpool.Pool) {
	testscale.Long(t)
	t.Parallel()
	pool := pgtest.New(t)
	standby := newReplica(pool, postgres.Config{})
	t.Cleanup(standby.Close)
	livetest.Check(t, standby.Migrate(t.Context()))
	owner := livetest.Spawn(t, livetest.Child{DB: pool, Role: role})
	livetest.Until(t, pool, "the owner has all leases", `
SELECT bool_and(expires_at > now()) AND bool_or(consumer = 'commands') FROM daybook.segments WHERE consumer <> 'outbox-relay'`)
	return owner, standby, pool
}

func killOwner(t *testing.T, owner *livetest.Process, pool *pgxpool.Pool) {
	t.Helper()
	owner.Kill()
	livetest.Until(t, pool, "the owner's sessions end",
		"SELECT NOT EXISTS (SELECT FROM pg_stat_activity WHERE datname = current_database() AND application_name LIKE '%owner%')")
}

// wantOwned checks that no other worker gets the lease of a consumer with one segment.
func wantOwned(t *testing.T, pool *pgxpool.Pool, consumer string) {
	t.Helper()
	claim := registry.Lease{Ref: registry.Ref{Store: "daybook", Name: consumer, Version: 1}, Owner: "another", Duration: time.Hour}
	if got, err := registry.Poll.Run(t.Context(), pool, registry.LeaseRequest{Lease: claim}); err != nil || got[0] != registry.Owned {
		t.Errorf("the lease of %s is %q (error %v), want it owned", consumer, got, err)
	}
	if _, err := claim.Take(t.Context(), pool); !errors.Is(err, pgx.ErrNoRows) {
		t.Errorf("taking the lease of %s: got error %v, want no rows", consumer, err)
	}
}

func TestStandbyTakesOverWhenTheOwnersSessionEnds(t *testing.T) {
	owner, standby, pool := startOwner(t, "direct")
	livetest.Start(t, func(ctx context.Context) error { return standby.Run(ctx) })
	livetest.Until(t, pool, "the processes share the segments", `
SELECT count(DISTINCT owner) = 2 AND bool_and(expires_at > now()) FROM daybook.segments WHERE consumer = 'divided'`)

	killOwner(t, owner, pool)
	reply := apptest.PlaceOrder(t, standby, "1")
	for _, view := range replicaViews() {
		if _, err := view.Get(t.Context(), pool, "1", projection.AtLeast(reply.Token), projection.Within(livetest.Timeout)); err != nil {
			t.Errorf("a token read of %s: %v", view.Name, err)
		}
	}
	livetest.Until(t, pool, "the standby has all segments", `
SELECT count(DISTINCT owner) = 1 AND bool_and(expires_at > now()) FROM daybook.segments WHERE consumer = 'divided'`)
	livetest.Until(t, pool, "the saga starts", "SELECT EXISTS (SELECT FROM daybook.sagas)")
	wantOwned(t, pool, "commands") // its handlers run outside its transactions
}

func TestFrozenProcessKeepsItsLeases(t *testing.T) {
	owner, _, pool := startOwner(t, "direct")
	owner.Suspend()
	wantOwned(t, pool, apptest.OrderStatus.Name)
}

func TestProcessBehindAPoolerKeepsItsLeases(t *testing.T) {
	owner, _, pool := startOwner(t, "pooled")
	wantOwned(t, pool, apptest.OrderStatus.Name)
	killOwner(t, owner, pool)
	wantOwned(t, pool, apptest.OrderStatus.Name)
}

func TestReplicaIsNotReadyBeforeItCanRead(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := pgtest.New(t)
	apptest.PlaceOrder(t, apptest.Start(t, apptest.New(t, pool, func(app *daybook.App) { apptest.RegisterOrders(app) })), "1")
	withView := func(app *daybook.App) {
		apptest.RegisterOrders(app)
		app.Project(apptest.OrderStatus)
	}
	api := apptest.Start(t, apptest.New(t, pool, withView, daybook.API))
	wantProbes(t, api, http.StatusOK, http.StatusServiceUnavailable) // no process builds the view yet

	apptest.Start(t, apptest.New(t, pool, withView, daybook.Workers))
	livetest.Eventually(t, "the replica is ready", func() bool { return probe(api.Readiness()).Code == http.StatusOK })
	apptest.WantStatus(t, pool, apptest.OrderStatus, "1", "placed")

	// Once it has served, a build that needs an operator affects all replicas alike.
	livetest.Exec(t, pool, "UPDATE daybook.consumers SET state = 'paused' WHERE kind = 'projection'; UPDATE daybook.projection_versions SET target = 1000000")
	livetest.Eventually(t, "the replica is degraded, and ready", func() bool {
		h := api.Health(t.Context())
		return h.Ready && h.State == "degraded"
	})
}
