package tenants

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/aggregate/commandhttp"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/outbox/commands"
	"github.com/daybook-go/daybook/outbox/inbox"
	"github.com/daybook-go/daybook/saga/schedule"
)

// shardsUnreachable returns pools that never connect.
func shardsUnreachable(t *testing.T) shardsPools {
	cfg, err := pgxpool.ParseConfig("host=127.0.0.1")
	livetest.Check(t, err)
	cfg.ConnConfig.DialFunc = func(context.Context, string, string) (net.Conn, error) { return nil, errors.New("connection refused") }
	return shardsPools{"s1": livetest.Connect(t, cfg), "s2": livetest.Connect(t, cfg.Copy())}
}

func TestShardsRefuseSharedRegistrations(t *testing.T) {
	t.Parallel()
	broker := gochannel.NewGoChannel(gochannel.Config{}, watermill.NopLogger{})
	defer broker.Close()
	job := func(name string) schedule.Job {
		return schedule.Job{Name: name, Cron: "0 0 * * *", Missed: schedule.Once, Run: func(context.Context, schedule.Firing) error { return nil }}
	}
	addInbox := func(app *daybook.App) {
		app.Inbox(broker, inbox.Config{Name: "crm", Topic: "crm"}, func(context.Context, pgx.Tx, inbox.Message) error { return nil })
	}
	pools := shardsUnreachable(t)
	shared := shardsNew(t, pools, func(app *daybook.App) {
		shardsOrders(app)
		app.Publish("orders", broker)
		app.Subscribe(broker, outbox.SubscriptionConfig{Topic: commands.Topic})
		app.Schedule(job("report"))
		addInbox(app)
	})
	apptest.WantError(t, shared.Run(t.Context()),
		`shards "s1" and "s2" both have topic "orders"`, "a subscription to commands", `job "report"`, `an inbox for topic "crm"`)

	separate := shardsNew(t, pools, func(app *daybook.App) {
		app.Publish("orders."+app.Shard(), broker)
		app.Subscribe(broker, outbox.SubscriptionConfig{Topic: "orders." + app.Shard()})
		invoices, reminders := job("invoices"), job("reminders")
		reminders.EveryTenant = true
		invoices.Tenants = func(context.Context) ([]string, error) { return nil, nil }
		if app.Schedule(invoices, reminders, job("cleanup-"+app.Shard())); app.Shard() == "s1" {
			app.Schedule(job("report"))
			addInbox(app)
		}
	})
	wantIs(t, separate.Run(t.Context()), eventstore.ErrUnavailable) // the wiring is valid, but no shard can start

	heads := daybook.NewShards(pools, daybook.Config{Relay: outbox.Config{HeadTopics: []string{"mail"}}}, func(app *daybook.App) { app.Relay(broker) })
	apptest.WantError(t, heads.Run(t.Context()), `both have topic "mail"`, "{shard}")

	twice := shardsNew(t, pools, func(app *daybook.App) { shardsOrders(app); shardsOrders(app) })
	apptest.WantError(t, twice.Run(t.Context()), "registered twice")
}

type shardsNamed struct {
	ID   string `privacy:"subject"`
	Name string `privacy:"personal"`
}

func TestShardsRun(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	keyset := filepath.Join(t.TempDir(), "keyset.json")
	livetest.Check(t, privacy.AddLocalKey(keyset))
	person := aggregate.Define("person", func(_ string, e shardsNamed) string { return e.Name },
		eventstore.NewCatalog(eventstore.TypeOf[shardsNamed]("person.named")))
	people := map[*daybook.App]*aggregate.Repository[string, shardsNamed]{}
	pools := shardsPools{"s1": newDatabase(t), "s2": newDatabase(t)}
	cfg := daybook.Config{Privacy: privacy.Config{KMS: privacy.LocalKeyset(keyset)}, Logger: slog.New(slog.NewTextHandler(t.Output(), nil))}
	cfg.Relay.HeadTopics = []string{"mail.{shard}"}
	broker := gochannel.NewGoChannel(gochannel.Config{Persistent: true}, watermill.NopLogger{})
	t.Cleanup(func() { _ = broker.Close() })
	livetest.Exec(t, pools["s1"], `CREATE TABLE public.mails (tenant text)`)
	var s *daybook.Shards
	receive := func(ctx context.Context, tx pgx.Tx, m inbox.Message) (err error) {
		if m.Type == "store" {
			_, err = tx.Exec(ctx, `INSERT INTO public.mails VALUES ($1)`, m.Metadata.Tenant)
		} else {
			_, err = s.Send(ctx, "mailed", apptest.Place{Cents: 1}, bus.WithKey(m.ID.String()))
		}
		return err
	}
	s = daybook.NewShards(pools, cfg, func(app *daybook.App) {
		shardsOrders(app)
		if app.Relay(broker); app.Shard() == "s1" {
			app.Inbox(broker, inbox.Config{Name: "mail-s1", Topic: "mail.s1", Attempts: 1}, receive)
			app.Inbox(broker, inbox.Config{Name: "mail-s2", Topic: "mail.s2", Attempts: 1}, receive)
		}
		people[app] = daybook.Aggregate(app, person)
		daybook.Command(app, "person.name", people[app], func(c shardsNamed, _ string) ([]shardsNamed, error) { return []shardsNamed{c}, nil })
	})
	defer s.Close()
	livetest.Check(t, errors.Join(s.Migrate(ctx), s.Add(ctx, "acme", "s1"), s.Add(ctx, "globex", "s2")))
	swapped := shardsNew(t, shardsPools{"s1": pools["s1"], "s2": pools["s1"]}, shardsOrders)
	apptest.WantError(t, swapped.Run(ctx), `shard "s2": its database is that of shard "s1"`)

	stop := livetest.Start(t, func(ctx context.Context) error {
		return s.Run(ctx, func(ctx context.Context) error {
			<-ctx.Done() // the workers of all shards outlast the tasks
			if shardsProbe(s.Readiness()).Code != http.StatusServiceUnavailable || shardsProbe(s.Liveness()).Code != http.StatusOK {
				t.Error("the probes do not show the shutdown")
			}
			shardsCheckout(t, s, "acme", "last")
			shardsCheckout(t, s, "globex", "last")
			return nil
		})
	})
	shardsWantState(t, s, "running", "")

	t.Run("one keyset serves all shards", func(t *testing.T) {
		for _, tenant := range []string{"acme", "globex"} {
			ctx := daybook.WithTenant(ctx, tenant)
			_, err := s.Send(ctx, "7", shardsNamed{"7", "Ada of " + tenant})
			livetest.Check(t, err)
		}
		for _, tenant := range []string{"acme", "globex"} {
			ctx := daybook.WithTenant(ctx, tenant)
			app, _, err := s.For(ctx)
			livetest.Check(t, err)
			if got, err := people[app].Load(ctx, "7"); err != nil || got.State != "Ada of "+tenant {
				t.Errorf("%s loaded %v with error %v", tenant, got, err)
			}
		}
	})
	t.Run("Handler routes requests", func(t *testing.T) {
		tenantOf := func(r *http.Request) string { return r.Header.Get("Tenant") }
		handler, err := s.Handler(tenantOf, func(app *daybook.App, _ *pgxpool.Pool) (http.Handler, error) {
			api, err := commandhttp.New(commandhttp.Config{Bus: app.Bus(), Caller: func(r *http.Request) (commandhttp.Caller, error) {
				if tenantOf(r) == "" {
					return commandhttp.Caller{}, commandhttp.ErrUnauthenticated
				}
				return commandhttp.Caller{Tenant: tenantOf(r)}, nil
			}})
			if err == nil {
				commandhttp.Command(api, "POST /orders/{id}", commandhttp.Endpoint[apptest.Place]{
					Status: http.StatusOK, To: func(r *http.Request, _ apptest.Place) string { return r.PathValue("id") },
				})
			}
			return api, err
		})
		livetest.Check(t, err)
		livetest.Exec(t, pools["s1"], `SELECT set_config('daybook.placed', 'moving', true); INSERT INTO daybook.tenants (name, state, secret) VALUES ('moving', 'leaving', '');
SELECT set_config('daybook.placed', 'unpaid', true); INSERT INTO daybook.tenants (name, state, secret) VALUES ('unpaid', 'suspended', '')`)
		defer livetest.Exec(t, pools["s1"], `DELETE FROM daybook.tenants WHERE name = 'unpaid'`)
		rules := map[string]string{"nobody": `"rule":"tenant-unknown"}`, "unpaid": `"rule":"tenant-suspended"}`, "moving": `"rule":"tenant-moved"}`}
		for tenant, want := range map[string]int{"globex": 200, "": 401, "nobody": 403, "unpaid": 403, "moving": 503} {
			w, r := httptest.NewRecorder(), httptest.NewRequest("POST", "/orders/web", strings.NewReader(`{"Cents":5}`))
			r.Header.Set("Content-Type", "application/json")
			r.Header.Set(commandhttp.KeyHeader, `"0b2f6c1e-5d0a-4c57-9f43-7c1f0e6a2d11"`)
			r.Header.Set("Tenant", tenant)
			if handler.ServeHTTP(w, r); w.Code != want || !strings.HasSuffix(w.Body.String(), rules[tenant]) {
				t.Errorf("tenant %q got %d %s, want %d %s", tenant, w.Code, w.Body, want, rules[tenant])
			}
		}
		if !livetest.QueryValue[bool](t, pools["s2"], `SELECT EXISTS (SELECT FROM daybook.events WHERE stream_id = 'order-globex/web')`) {
			t.Error("the command did not reach its shard")
		}
	})
	t.Run("Health reports a shard that the process lacks", func(t *testing.T) {
		livetest.Exec(t, pools["s1"], `INSERT INTO daybook.shard_members VALUES ('s3', gen_random_uuid())`)
		shardsWantState(t, s, "degraded", `["s3"]`)
	})
	t.Run("an inbox serves the tenants of all shards", func(t *testing.T) {
		for _, tenant := range []string{"acme", "globex"} {
			ctx := daybook.WithTenant(ctx, tenant)
			app, pool, err := s.For(ctx)
			livetest.Check(t, err)
			topic := "mail." + app.Shard()
			livetest.Check(t, pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
				return app.WithTx(tx).Publish(ctx, outbox.Message{Topic: topic, Key: "a", Type: "send"}, outbox.Message{Topic: topic, Key: "b", Type: "store"})
			}))
			livetest.Until(t, pool, "the command reaches its shard", `SELECT EXISTS (SELECT FROM daybook.events WHERE stream_id = $1)`, "order-"+tenant+"/mailed")
		}
		livetest.Until(t, pools["s1"], "the write on the wrong shard is refused", `
SELECT ARRAY(SELECT tenant FROM public.mails) = '{acme}' AND EXISTS (SELECT FROM daybook.letters l WHERE l::text LIKE '%globex%which is not on it%')`)
	})

	stop()
	if shardsProbe(s.Liveness()).Code != http.StatusServiceUnavailable || shardsPlace(ctx, s, "acme", "late") == nil {
		t.Error("the shards are still in service after Run")
	}
}
