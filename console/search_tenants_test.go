package console_test

import (
	"context"
	"errors"
	"log/slog"
	"net/url"
	"testing"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/inner"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection"
)

func TestSearchNeedsNoTenant(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	type mail struct{ Bounces bool }
	d := &depot{pool: pgtest.New(t)}
	cfg := daybook.Config{Tenants: true, Logger: slog.New(slog.DiscardHandler), Projections: projection.Config{Attempts: 1}}
	cfg.Sagas.LocalBudget = -1                     // otherwise only the steps that happen to be slow are listed as commands
	inner.Of(&cfg).Commands.CleanEvery = time.Hour // only the outbox has the target of a sent mail
	app := daybook.New(d.pool, cfg)
	t.Cleanup(app.Close)
	d.delivery(app)
	d.view(1)(app)
	daybook.Handle(app, "mail.send", func(_ context.Context, _ string, m mail) (bus.Reply, error) {
		if m.Bounces {
			return bus.Reply{}, bus.Permanent(errors.New("no mailbox ann@example"))
		}
		return bus.Reply{}, nil
	}, bus.WithoutKey())
	livetest.Check(t, app.Migrate(t.Context()))
	d.browser = visit(t, app, operator)
	enqueue := func(tenant, target string, m mail) string {
		id, err := app.Enqueue(daybook.WithTenant(t.Context(), tenant), target, m)
		livetest.Check(t, err)
		return id.String()
	}
	for _, tenant := range []string{"acme-eu", "zinc"} {
		livetest.Check(t, app.Tenants().Add(t.Context(), tenant))
		event, err := parcelType.Catalog().Encode(parcelOrdered{parcelContent})
		livetest.Check(t, err)
		stream := eventstore.NewStreamID("parcel", "812").InTenant(tenant)
		_, err = app.Store().Append(daybook.WithTenant(t.Context(), tenant), eventstore.To(stream, eventstore.NoStream, event))
		livetest.Check(t, err)
	}
	enqueue("acme-eu", "812", mail{})
	bounced := enqueue("zinc", "receipt-812", mail{Bounces: true})
	d.get("search?q=812").want(200, "mail.send 812 in acme-eu queued")
	d.broken.Store(true)
	stop := livetest.Start(t, func(ctx context.Context) error { return app.Run(ctx) })
	d.until(parkedCountSQL, 2)
	d.until(`SELECT count(*) = 2 FROM daybook.sagas WHERE stuck <> ''`)
	d.until(`SELECT count(finished_at) = 2 FROM daybook.operations WHERE type = 'mail.send'`)
	stop()

	ofAcme := []string{"parcel-acme-eu/812 parcel.ordered", "delivery acme-eu/812 stuck", "parcels parcel-acme-eu/812 parked", "mail.send 812 in acme-eu done"}
	ofZinc := []string{"delivery zinc/812 stuck", "parcels parcel-zinc/812 parked", "mail.send receipt-812 in zinc failed no mailbox"}
	for _, text := range []string{"812", " #812 ", "# 812", "parcel-812", "Parcel #812?", "“812”"} {
		d.get("search?q="+url.QueryEscape(text)).want(200, ofAcme...).want(200, ofZinc...).lacks("stopped after", "may be more")
		d.get("search?tenant=acme-eu&q="+url.QueryEscape(text)).want(200, ofAcme...).lacks("zinc")
	}
	for _, text := range []string{"acme-eu/812", "parcel-acme-eu/812", "delivery+acme-eu/812"} {
		d.get("search?q="+text).want(200, ofAcme...).lacks("zinc")
	}
	d.get("search?q=81").want(200, "start with this text", "parcel-zinc/812").lacks("mail.send")
	d.get("search?q="+bounced).want(200, "receipt-812")
	for _, text := range []string{bounced, "zinc/812", "parcel-zinc/812", "parcel-z", "receipt-812"} {
		d.get("search?tenant=acme-eu&q="+text).want(200).lacks("key=zinc", "id=parcel-zinc", "parcels parcel-zinc", "in zinc")
	}
	d.get("commands?target=812").want(200, "Recently finished", "mail.send 812 in acme-eu done", "not kept")
	d.get("commands?state=finished&type=mail.send").want(200, "812 in acme-eu done").lacks("receipt-812", "commands-cancel")

	restricted := visit(t, app, viewer)
	restricted.get("search?q=812").want(200, "receipt-812", "payload permission").lacks("ann@example", parcelContent)
	restricted.get("commands?state=finished").want(200, "payload permission").lacks("is closed")

	// With 41 categories, one search covers fewer than 1,500 tenants.
	livetest.Exec(t, d.pool, `
INSERT INTO daybook.tenants (name, state, secret) SELECT 't' || n, 'active', '' FROM generate_series(1, 1500) n;
INSERT INTO daybook.streams (stream_id, version, partition) SELECT 'c' || n || '-zinc/1', 1, 0 FROM generate_series(1, 40) n`)
	first := d.get("search?q=812").want(200, ofAcme...).want(200, "The search stopped after tenant t")
	ofNextPage := []string{"key=zinc", "id=parcel-zinc"} // the links to its instance and its stream
	first.lacks(ofNextPage...)
	first.want(200, "sent by delivery zinc/812") // the newest finished commands are searched in all tenants at once
	d.get(first.linkTo("search?after=")).want(200, ofZinc...).want(200, ofNextPage...).lacks("stopped after")
}

func TestDefinitionsAreShownBeforeTheirFirstUse(t *testing.T) {
	d := newDepot(t)
	d.install(d.delivery)
	d.get("command-types").want(200, "parcel.step 0", "Nothing waits")
	list := d.get("sagas").want(200, "delivery pack → customs → pay → ship → mail + text")
	d.get(list.linkTo("sagas?saga=delivery")).want(200, "Version 1, started by parcel.ordered", "undo pack", "awaits parcel.cleared", "pay parcelStep no way back")
}
