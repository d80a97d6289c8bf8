package tenants

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/ops/browse"
	"github.com/daybook-go/daybook/internal/privacy/keyring"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/outbox/inbox"
	"github.com/daybook-go/daybook/projection"
)

// The subtests run in order, on the same databases.
func TestMoveObstacles(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pools := shardsPools{"s1": newDatabase(t), "s2": newDatabase(t), "s3": newDatabase(t)}
	broker := gochannel.NewGoChannel(gochannel.Config{Persistent: true}, watermill.NopLogger{})
	t.Cleanup(func() { _ = broker.Close() })
	var holdsTarget atomic.Bool
	cfg := moveConfig(t)
	cfg.Projections.Attempts = 1
	s, acme := moveStart(t, pools, cfg, func(app *daybook.App) {
		apptest.RegisterOrders(app)
		app.Project(projection.Projection{Name: "undeclared", Version: 1, ForeignTables: true, Effects: projection.FromBeginning, Events: apptest.Events, Handlers: []projection.Handler{
			projection.Handle(func(context.Context, pgx.Tx, projection.Event[apptest.Placed]) error {
				if holdsTarget.Load() {
					panic("poison")
				}
				return nil
			})}})
		if app.Shard() == "s1" {
			app.Relay(broker)
			app.Inbox(broker, inbox.Config{Name: "mail", Topic: "mail"}, func(context.Context, pgx.Tx, inbox.Message) error { panic("poison") })
		}
	})
	begin := func(t *testing.T, tenant string, command any) {
		livetest.Check(t, s.Add(acme, tenant, "s1"))
		_, err := s.Enqueue(daybook.WithTenant(acme, tenant), "1", command)
		livetest.Check(t, err)
	}
	t.Run("wrong names", func(t *testing.T) {
		wantIs(t, s.Move(acme, "nobody", "s2"), eventstore.ErrUnknownTenant)
		wantIs(t, s.Move(acme, "", "s2"), eventstore.ErrInvalid)
		apptest.WantError(t, s.Move(acme, "acme", ""), "is not one of")
	})
	t.Run("the target reads a topic", func(t *testing.T) {
		livetest.Exec(t, pools["s3"], `INSERT INTO daybook.consumers (consumer, version, kind, source) VALUES ('remote', 1, 'projection', 'topic orders');
INSERT INTO daybook.projection_versions (consumer, version, role) VALUES ('remote', 1, 'active')`)
		apptest.WantError(t, s.Move(acme, "acme", "s3"), "remote of the target reads a topic", "the target has no copy")
		livetest.Exec(t, pools["s3"], `DELETE FROM daybook.consumers WHERE consumer = 'remote'`)
	})
	t.Run("a read model fails on the target", func(t *testing.T) {
		begin(t, "poison", apptest.Place{Cents: 1})
		livetest.Until(t, pools["s1"], "the event is applied", `
SELECT EXISTS (SELECT FROM daybook.segments g, daybook.events e WHERE g.consumer = 'undeclared' AND e.tenant = 'poison' AND g.floor >= e.position)`)
		holdsTarget.Store(true)
		apptest.WantError(t, s.Move(acme, "poison", "s2"), `undeclared fails on the target at key "order-poison/1"`, "the target has no copy")
		holdsTarget.Store(false)
		livetest.Check(t, shardsPlace(acme, s, "poison", "2"))
	})
	allowRemoval := moveFail(t, pools["s2"], "tenants", "name = 'acme' AND state = 'left'")
	t.Run("the copy fails, and cannot be removed", func(t *testing.T) {
		livetest.Check(t, shardsPlace(acme, s, "acme", "1"))
		defer moveFail(t, pools["s2"], "tenant_moves", "copied > 0")()
		apptest.WantError(t, s.Move(acme, "acme", "s2"), "broken", "until the workers remove it")
		shardsWantOn(t, s, "acme", pools["s1"])
		apptest.WantError(t, s.Move(acme, "acme", "s3"), `to "s2" is unfinished`)
	})
	t.Run("an earlier call can no longer copy", func(t *testing.T) {
		store, err := s.Apps()["s2"].Open(acme)
		livetest.Check(t, err)
		earlier := eventlog.Origin{Claim: &tenantsql.Claim{Schema: "daybook", Tenant: "acme", Number: 1}}
		_, err = livetest.Engine(store).Import(t.Context(), store.ReadAll(daybook.AllTenants(t.Context()), eventstore.Position{}, eventstore.Filter{}), pgstore.ImportConfig{Origin: earlier})
		wantIs(t, err, tenantsql.ErrTakenOver)
	})
	t.Run("cancel while the target fails", func(t *testing.T) {
		apptest.WantError(t, s.Move(acme, "acme", "s1"), "has the tenant again")
		livetest.Check(t, shardsPlace(acme, s, "acme", "2"))
		allowRemoval()
		livetest.Check(t, s.Move(acme, "acme", "s1"))
		if found := deletionDump(t, pools["s2"], "acme/"); len(found) > 0 {
			t.Errorf("the target keeps %v", found)
		}
	})
	t.Run("a read model would apply events twice", func(t *testing.T) {
		apptest.WantError(t, s.Move(acme, "acme", "s2"), "deletion-unchecked", "undeclared")
		shardsWantOn(t, s, "acme", pools["s1"])
	})
	t.Run("a suspension and the inbox's messages remain", func(t *testing.T) {
		livetest.Check(t, pgx.BeginFunc(acme, pools["s1"], func(tx pgx.Tx) error {
			return s.Apps()["s1"].WithTx(tx).Publish(acme, outbox.Message{Topic: "mail", Key: "k", Type: "x"})
		}))
		const letterSQL = `SELECT count(*) = 1 FROM daybook.letters JOIN daybook.parked USING (consumer) WHERE consumer = 'mail'`
		livetest.Until(t, pools["s1"], "the inbox has a dead letter", letterSQL)
		livetest.Check(t, s.Apps()["s1"].Tenants().Suspend(acme, "acme", "ops", "unpaid"))
		livetest.Check(t, s.Move(acme, "acme", "s3"))
		got := livetest.QueryColumn[string](t, pools["s3"], `SELECT concat_ws(' ', state, reason, (SELECT count(*) FROM daybook.events)) FROM daybook.tenants`)
		if kept := livetest.QueryValue[bool](t, pools["s1"], letterSQL); !kept || !slices.Equal(got, []string{"suspended unpaid 2"}) {
			t.Errorf("the target has %q, and the inbox has kept its message: %v", got, kept)
		}
	})
}

func TestRetiredVersionHoldsUpNoTenant(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pools := shardsPools{"s1": newDatabase(t), "s2": newDatabase(t)}
	cfg := moveConfig(t)
	cfg.Privacy.KMS = newKeyset(t)
	cfg.MaxConns += keyring.Conns
	version := func(n int) func(*daybook.App) {
		return func(app *daybook.App) {
			daybook.Command(app, "member.join", daybook.Aggregate(app, deletionType), deletionJoin.Decide)
			app.Project(deletionView("own", n, false, false))
		}
	}
	old := daybook.NewShards(pools, cfg, version(1))
	t.Cleanup(old.Close)
	livetest.Check(t, old.Migrate(t.Context()))
	s, acme := moveStart(t, pools, cfg, version(2))
	livetest.Check(t, s.Add(acme, "gone", "s1"))
	for _, tenant := range []string{"acme", "gone"} {
		for _, id := range []string{"parked", "draining"} {
			_, err := s.Send(daybook.WithTenant(acme, tenant), id, deletionJoin{User: id, Email: id + "@example.com"})
			livetest.Check(t, err)
		}
	}
	livetest.Until(t, pools["s1"], "version 1 is retired", `SELECT role = 'retired' FROM daybook.projection_versions WHERE consumer = 'own' AND version = 1`)
	livetest.Exec(t, pools["s1"], `INSERT INTO daybook.parked (consumer, version, sequence, partition, state, first_position, last_position)
SELECT 'own', 1, stream_id, partition, split_part(stream_id, '/', 2), position, position FROM daybook.events WHERE tenant <> ''`)
	livetest.Check(t, s.Move(acme, "acme", "s2"))
	tenants := s.Apps()["s1"].Tenants()
	livetest.Check(t, tenants.Suspend(acme, "gone", "ops", "test"))
	_, err := tenants.Delete(acme, "gone", "ops", "test")
	if keys := livetest.QueryColumn[string](t, pools["s1"], `SELECT sequence FROM daybook.parked`); err != nil || len(keys) > 0 {
		t.Errorf("got the blocked keys %q, %v, want none", keys, err)
	}
}

func TestTailEndsWhenItsTenantLeaves(t *testing.T) {
	t.Parallel()
	pool := newDatabase(t)
	app := daybook.New(pool, daybook.Config{Tenants: true, Logger: moveConfig(t).Logger})
	t.Cleanup(app.Close)
	registerMeters(app)
	livetest.Check(t, app.Migrate(t.Context()))
	viewsSend(t, apptest.AddTenant(t, app, "acme"), app, "m", meterRead{meterStart, 1})
	ctx, cancel := context.WithTimeout(t.Context(), livetest.Timeout)
	defer cancel()
	store, err := app.Open(ctx)
	livetest.Check(t, err)
	_, err = browse.Reader{DB: pool, Schema: "daybook"}.Tail(ctx, livetest.Engine(store), browse.TailQuery{Tenant: "acme", Last: 1, Follow: true}, func(browse.Event) error {
		_, err := pool.Exec(ctx, `UPDATE daybook.tenants SET state = 'left'`)
		return err
	})
	apptest.WantError(t, err, `"acme" has moved`)
}
