package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/eventstore/privacy/erasure"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// withTenants calls f with the migrated App and its store, and closes the App.
func (s transferStore) withTenants(keyset string, f func(*daybook.App, *postgres.Store)) {
	app := daybook.New(s.pool, daybook.Config{Tenants: true, Privacy: privacy.Config{KMS: privacy.LocalKeyset(keyset)}, Logger: slog.New(slog.DiscardHandler)})
	defer app.Close()
	livetest.Check(s.t, app.Migrate(s.t.Context()))
	store, err := app.Open(s.t.Context())
	livetest.Check(s.t, err)
	f(app, store)
}

func (s transferStore) wantColumn(query string, want ...string) {
	s.t.Helper()
	if got := livetest.QueryColumn[string](s.t, s.pool, query); !slices.Equal(got, want) {
		s.t.Errorf("%s: got %q, want %q", query, got, want)
	}
}

func TestTransferWithTenants(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	ctx, source, keyset := t.Context(), newTransferStore(t), newKeyset(t)
	source.withTenants(keyset, func(app *daybook.App, store *postgres.Store) {
		for _, tenant := range []string{"acme", "acme.eu", "acme0"} { // the others sort just before and after "acme/"
			livetest.Check(t, app.Tenants().Add(ctx, tenant))
			for _, guest := range []string{"bob", "ann"} {
				e, err := guestEvents.Encode(guestJoined{guest, guest + "@example.com"})
				livetest.Check(t, err)
				_, err = store.Append(daybook.WithTenant(ctx, tenant), eventstore.To(eventstore.NewStreamID("guest", guest).InTenant(tenant), eventstore.NoStream, e))
				livetest.Check(t, err)
			}
			livetest.Check(t, app.Erasures().Start(ctx, erasure.Request{Tenant: tenant, Subject: "bob", Actor: "support", Reason: "ticket 7"}))
		}
	})
	livetest.Exec(t, source.pool, `UPDATE daybook.tenants SET state = 'suspended', reason = 'unpaid' WHERE name = 'acme0';
		INSERT INTO daybook.tenants (name, state, secret) VALUES ('gone', 'deleted', '')`)
	const states = `SELECT concat_ws(' ', name, state, nullif(reason, '')) FROM daybook.tenants ORDER BY name`
	whole, target := source.run("", "export"), newTransferStore(t)

	t.Run("whole store", func(t *testing.T) {
		target := transferStore{t, target.pool}
		wantContains(t, target.run(whole, "import", "-"), "Imported 6 events and 3 erasures")
		wantContains(t, target.run(whole, "import", "-"), "skipped 6")
		target.wantContentOf(source)
		target.wantColumn(states, "acme active", "acme.eu active", "acme0 suspended unpaid", "gone deleted")
	})
	t.Run("one tenant", func(t *testing.T) {
		source, target := transferStore{t, source.pool}, newTransferStore(t)
		file := source.run("", "tenant", "export", "acme")
		if strings.Contains(file, "acme.eu") || strings.Contains(file, "acme0") || strings.Contains(file, "gone\"") {
			t.Errorf("the export names another tenant:\n%s", file)
		}
		wantContains(t, source.fail("", "tenant", "export", "gone"), "it was deleted")
		wantContains(t, source.fail("", "tenant", "export", "acne"), "unknown tenant")
		role := livetest.RuntimeRole(t, target.pool, "daybook").Config().ConnConfig
		address, err := url.Parse(pgtest.URL(target.pool))
		livetest.Check(t, err)
		address.User = url.UserPassword(role.User, role.Password)
		cmd := rootCommand(&settings{in: strings.NewReader(file), out: io.Discard, errOut: io.Discard})
		cmd.SetArgs([]string{"import", "-", "--database", address.String()})
		wantContains(t, fmt.Sprint(cmd.ExecuteContext(ctx)), "the store's owner", "App.Migrate", "nothing was stored")
		wantContains(t, target.run(file, "import", "-"), "Imported 2 events and 1 erasure")
		wantContains(t, source.run(file, "import", "-"), "skipped 2")
		target.wantColumn(`SELECT DISTINCT (flags >> 25)::text FROM daybook.events`, "1")
		var emails []string
		target.withTenants(keyset, func(_ *daybook.App, store *postgres.Store) {
			for e, err := range store.ReadAll(daybook.AllTenants(ctx), eventstore.Position{}, eventstore.Filter{}) {
				joined, decodeErr := eventstore.DecodeAs[guestJoined](guestEvents, e)
				livetest.Check(t, errors.Join(err, decodeErr))
				emails = append(emails, joined.Payload.Email)
			}
		})
		if want := []string{privacy.ErasedFor("bob"), "ann@example.com"}; !slices.Equal(emails, want) {
			t.Errorf("got %q, want %q", emails, want)
		}
	})
	t.Run("refusals", func(t *testing.T) {
		target := transferStore{t, target.pool}
		const good = `{"stream":"order-acme/1","tenant":"acme","type":"x","data":{}}` + "\n"
		for fields, want := range map[string]string{
			`"stream":"order-1"`:                                           "--tenant NAME",
			`"stream":"order-1","tenant":"acme"`:                           `is not a stream of tenant "acme"`,
			`"stream":"order-acme/2","tenant":"acme","partition_key":"c7"`: `is not a key of tenant "acme"`,
			`"stream":"order-acne/1","tenant":"acne"`:                      "daybook tenant add",
			`"stream":"order-acme0/1","tenant":"acme0"`:                    "is suspended in this store",
			`"stream":"order-gone/1","tenant":"gone"`:                      "is deleted in this store",
		} {
			wantContains(t, target.fail(good+`{"type":"x","data":{},`+fields+`}`, "import", "-"), "line 2", want)
		}
		wantContains(t, target.fail(whole, "import", "-", "--tenant", "acme"), "differs from --tenant")
		target.withTenants(keyset, func(_ *daybook.App, store *postgres.Store) {
			for e, err := range store.ReadAll(daybook.AllTenants(ctx), eventstore.Position{}, eventstore.Filter{}) {
				e.Metadata.Tenant = "acne"
				_, importErr := store.Import(context.Background(), func(yield func(eventstore.RecordedEvent, error) bool) { yield(e, err) }, postgres.ImportConfig{})
				if !errors.Is(importErr, eventstore.ErrInvalid) {
					t.Errorf("got %v for an event outside its tenant, want ErrInvalid", importErr)
				}
			}
			livetest.Exec(t, target.pool, `INSERT INTO daybook.tenants (name, state, secret) VALUES ('new', 'arriving', '')`)
			e := eventstore.RecordedEvent{Stream: eventstore.NewStreamID("order", "new/1"), Version: 1, RecordedAt: time.Now()}
			e.EventData = eventstore.EventData{ID: uuid.New(), Type: "x", ContentType: "text/plain", Metadata: eventstore.Metadata{Tenant: "new"}}
			_, err := store.Import(ctx, func(yield func(eventstore.RecordedEvent, error) bool) { yield(e, nil) }, postgres.ImportConfig{})
			if !errors.Is(err, eventstore.ErrTenantMoved) {
				t.Errorf("got %v for a tenant that is arriving, want ErrTenantMoved", err)
			}
		})
	})
	t.Run("a store without tenants", func(t *testing.T) {
		plain, target := newTransferStore(t), transferStore{t, target.pool}
		plain.run(`{"stream":"order-1","partition_key":"c7","type":"x","data":{}}`, "import", "-")
		wantContains(t, plain.fail(whole, "import", "-"), "the store has no tenants")
		wantContains(t, plain.fail(numberedEvents(1), "import", "-", "--tenant", "acme"), "the store has no tenants")
		plain.forget("cy")
		livetest.Exec(t, target.pool, `INSERT INTO daybook.consumers (consumer, version, kind) VALUES ('saga-checkout', 1, 'saga')`)
		wantContains(t, target.run(plain.run("", "export"), "import", "-", "--tenant", "acme"), "Imported 1 event and 1 erasure")
		target.wantColumn(`SELECT concat_ws(' ', stream_id, partition_key, tenant, flags >> 24) FROM daybook.events WHERE type = 'x'`, "order-acme/1 -acme/c7 acme 3") // both flags
		target.wantColumn(`SELECT subject FROM daybook.erasures WHERE subject LIKE '%cy'`, "acme/cy")
		plain.join(keyset, "ann")
		wantContains(t, target.fail(plain.run("", "export"), "import", "-", "--tenant", "acme"), "use Tenants.Adopt")
	})
}
