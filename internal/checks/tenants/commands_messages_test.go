package tenants

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/commandhttp"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/command/ability"
	"github.com/daybook-go/daybook/internal/ops/letteradmin"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/outbox/deadletter"
	"github.com/daybook-go/daybook/outbox/inbox"
)

func TestMessagesKeepTheirTenant(t *testing.T) {
	t.Parallel()
	pool := newDatabase(t)
	broker := gochannel.NewGoChannel(gochannel.Config{Persistent: true}, watermill.NopLogger{})
	t.Cleanup(func() { _ = broker.Close() })
	livetest.Exec(t, pool, `CREATE TABLE received (tenant text, key text)`)
	app := apptest.Start(t, apptest.NewWithTenants(t, pool, func(app *daybook.App) {
		app.Relay(broker)
		cfg := inbox.Config{Name: "mail", Topic: "mail", Attempts: 1, Mode: inbox.Latest, Latest: func(m inbox.Message) (string, int64, error) { return m.Type, 1, nil }}
		app.Inbox(broker, cfg, func(ctx context.Context, tx pgx.Tx, m inbox.Message) error {
			if m.Type == "poison" {
				return errors.New("broken")
			}
			_, err := tx.Exec(ctx, `INSERT INTO public.received VALUES ($1, $2)`, tenancy.From(ctx), m.PartitionKey)
			return err
		})
	}))
	acme, globex := apptest.AddTenant(t, app, "acme"), apptest.AddTenant(t, app, "globex")
	publish := func(ctx context.Context, name string) error {
		return pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
			return app.WithTx(tx).Publish(ctx, outbox.Message{Topic: "mail", Key: "mail-7", Type: name})
		})
	}
	received := func(tenant string, n int) {
		t.Helper()
		livetest.Until(t, pool, tenant+" gets its messages", `SELECT count(*) = $2 FROM received WHERE tenant = $1 AND key = 'mail-' || $1 || '/7'`, tenant, n)
	}
	wantIs(t, publish(t.Context(), "first"), eventstore.ErrNoTenant)
	livetest.Check(t, publish(acme, "first"))
	received("acme", 1) // this broker keeps no order
	livetest.Check(t, errors.Join(publish(acme, "poison"), publish(globex, "first")))
	received("globex", 1)

	livetest.Until(t, pool, "the dead letter is stored", `SELECT count(*) = 1 FROM daybook.letters`)
	letters, err := letteradmin.New(pool, deadletter.Config{})
	livetest.Check(t, err)
	for tenant, want := range map[string]int{"acme": 1, "globex": 0} {
		if page, err := letters.List(t.Context(), deadletter.Filter{Tenant: tenant}); err != nil || len(page.Letters) != want {
			t.Errorf("%s has %+v, %v, want %d dead letters", tenant, page, err, want)
		}
	}

	livetest.Exec(t, pool, `UPDATE daybook.tenants SET state = CASE name WHEN 'acme' THEN 'deleting' ELSE 'suspended' END`)
	wantIs(t, publish(globex, "second"), eventstore.ErrTenantSuspended)
	livetest.Check(t, errors.Join(publish(tenancy.AsWorker(acme, "acme"), "second"), publish(tenancy.AsWorker(globex, "globex"), "second")))
	livetest.Until(t, pool, "the message waits", `SELECT count(*) = 1 FROM daybook.parked WHERE sequence = 'mail-globex/7'`)
	received("globex", 1)
	livetest.Exec(t, pool, `SELECT daybook.purge_tenant_commands('acme')`)
	livetest.Check(t, app.Tenants().Resume(t.Context(), "globex", "ops", "paid"))
	received("globex", 2)
	for _, table := range append(tenantTables("internal/worker/parking", "outbox/inbox"), "outbox") {
		if n := livetest.QueryValue[int](t, pool, `SELECT count(*) FROM daybook.`+table+` x WHERE x::text LIKE '%acme%'`); n > 0 {
			t.Errorf("%s has %d rows of the deleted tenant", table, n)
		}
	}
}

func TestMappedMessageHasTheTenantOfItsEvent(t *testing.T) {
	t.Parallel()
	route := eventstore.Route{Topic: "mail", Map: func(eventstore.StreamID, eventstore.EventData) (eventstore.EventData, error) {
		return eventstore.EventData{Type: "mail", Metadata: eventstore.Metadata{Tenant: "globex"}}, nil
	}}
	m, err := route.Message(apptest.OrderType.Stream("acme/1"), eventstore.EventData{Flags: eventstore.FlagTenant, Metadata: eventstore.Metadata{Tenant: "acme"}})
	if err != nil || tenancy.Of(&m) != "acme" {
		t.Errorf("got %+v, %v, want a message of acme", m, err)
	}
}

func TestHTTPCallerSelectsTheTenant(t *testing.T) {
	t.Parallel()
	a := newCommandsApp(t)
	for name, state := range map[string]tenancy.State{"acme": tenancy.Active, "late": tenancy.Suspended, "mover": tenancy.Draining} {
		a.tenant(t, name, nil)
		a.setState(t, name, state)
	}
	api, err := commandhttp.New(commandhttp.Config{Bus: a.Bus(), Operations: a.Queue(), Caller: func(r *http.Request) (commandhttp.Caller, error) {
		return commandhttp.Caller{Tenant: r.Header.Get("Tenant"), Scope: "s"}, nil
	}})
	livetest.Check(t, err)
	commandhttp.Query(api, "GET /tenant", commandhttp.Read[string]{Wait: commandhttp.NoWait, Load: func(ctx context.Context, _ *http.Request) (string, error) {
		return ability.Of(a.Store().(ability.Store)).Tenant(ctx)
	}})
	op := a.run(t, daybook.WithTenant(t.Context(), "acme"), "1", apptest.Place{Cents: 1})
	for tenant, want := range map[string]struct {
		status int
		rule   string
	}{"acme": {200, ""}, "": {403, "tenant-unknown"}, "nobody": {403, "tenant-unknown"}, "late": {403, "tenant-suspended"}, "mover": {503, "tenant-moved"}} {
		for _, path := range []string{"/tenant", "/operations/" + op.ID.String()} {
			r, w := httptest.NewRequest(http.MethodGet, path, nil), httptest.NewRecorder()
			r.Header.Set("Tenant", tenant)
			api.ServeHTTP(w, r)
			if w.Code != want.status || !strings.Contains(w.Body.String(), want.rule) || (w.Header().Get("Retry-After") != "") != (w.Code == 503) {
				t.Errorf("%s of %q: got %d %s, want %v", path, tenant, w.Code, w.Body, want)
			}
		}
	}
}
