package console_test

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/console"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/saga"
)

type queryCount struct{ atomic.Int64 }

func (c *queryCount) TraceQueryStart(ctx context.Context, _ *pgx.Conn, _ pgx.TraceQueryStartData) context.Context {
	c.Add(1)
	return ctx
}

func (*queryCount) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {}

func TestShardsAndTenants(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	ctx, p1, d := t.Context(), pgtest.New(t), &depot{pool: pgtest.New(t)}
	newShards := func(s1, s2 *pgxpool.Pool) *daybook.Shards {
		cfg := daybook.Config{Logger: slog.New(slog.DiscardHandler), Projections: projection.Config{Attempts: 1}, Sagas: saga.Config{Poll: 20 * time.Millisecond}}
		s := daybook.NewShards(map[string]*pgxpool.Pool{"s1": s1, "s2": s2}, cfg, func(app *daybook.App) { d.delivery(app); d.view(1)(app) })
		t.Cleanup(s.Close)
		return s
	}
	open := func(s *daybook.Shards, user console.User) *browser {
		ui, err := console.ForShards(s, console.Config{Authorize: admit(user)})
		livetest.Check(t, err)
		t.Cleanup(ui.Close)
		return serve(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { // as behind the application's middleware
			ui.ServeHTTP(w, r.WithContext(daybook.WithTenant(r.Context(), "bolt")))
		}), "/ops/")
	}
	workers := newShards(p1, d.pool)
	livetest.Check(t, workers.Migrate(ctx))
	for _, tenant := range []string{"acme", "bolt"} {
		livetest.Check(t, workers.Add(ctx, tenant, "s2"))
		ctx := eventstore.WithMetadata(ctx, eventstore.Metadata{Tenant: tenant, CorrelationID: "c7"})
		event, err := parcelType.Catalog().Encode(parcelOrdered{parcelContent})
		livetest.Check(t, err)
		_, err = workers.Apps()["s2"].Store().Append(ctx, eventstore.To(eventstore.NewStreamID("parcel", "812").InTenant(tenant), eventstore.NoStream, event))
		livetest.Check(t, err)
		_, err = workers.Enqueue(ctx, "812", parcelStep{"pack"})
		livetest.Check(t, err)
	}
	var up atomic.Bool
	var queries queryCount
	cfg := p1.Config()
	cfg.ConnConfig.Tracer, cfg.BeforeConnect = &queries, func(context.Context, *pgx.ConnConfig) error {
		if up.Load() {
			return nil
		}
		return errors.New("no <route>")
	}
	root := open(newShards(livetest.Connect(t, cfg), livetest.RuntimeRole(t, d.pool, "daybook")), operator)
	d.browser = &browser{t, root.client, root.base + "@s2/", root.header}
	command := d.get("commands?tenant=acme").want(200, "parcel-812", `href="commands?state=failed&tenant=acme"`).lacks("bolt").linkTo("command?")
	d.get("tenants").want(200, "acme s2 active 0 1 0 0")
	d.broken.Store(true)
	stop := livetest.Start(t, func(ctx context.Context) error { return workers.Run(ctx) })
	d.until(parkedCountSQL, 2)
	d.until(`SELECT count(*) = 2 FROM daybook.sagas WHERE stuck <> ''`)

	first := root.get("").want(200, "Shard s1: It cannot be read", "s1 unavailable", "Shard s2: Saga delivery has 2 stuck").lacks("<route>")
	root.get(first.linkTo("@s2/sagas")).want(200, "acme/812", "bolt/812", "on shard s2")
	root.get("search?q=acme").want(200, "parcel-acme/812", `href="sagas?tenant=acme"`).lacks("bolt")
	root.get("search?q=colt").want(503, "shard that is down")
	root.get("tenants").want(200, "cannot be read: s1", "acme s2 active", `href="@s2/deadletters?tenant=bolt"`).lacks("<route>")
	d.get("tenants?name=OL").want(200, `href="deadletters?tenant=bolt"`).lacks("acme")
	root.get("streams").want(404)
	root.send(http.MethodPost, "saga-retry", nil).want(405)
	for _, list := range []string{"streams", "events", "sagas", "deadletters"} {
		d.get(list).want(200, "acme/812", "bolt/812", `name="tenant"`)
		d.get(list+"?tenant=acme").want(200, "acme/812").lacks("bolt", "deadletter-discard")
		d.get(list+"?tenant=colt").want(200, "does not hold the tenant colt").lacks("/812")
		d.get(list + "?tenant=a/b").want(400)
	}
	for _, address := range []string{"", "event-types", "projections", parcelsPage, "schedules", "results", "workers", "findings", "activity", command} {
		d.get(address).want(200)
	}
	for _, b := range []*browser{d.browser, root} {
		found := b.get("search?q=812").want(200, "parcel-acme/812", "delivery acme/812 stuck", "parcels parcel-bolt/812 parked", "parcel.step parcel-812")
		b.get("search?q=812&tenant=acme").want(200, "delivery acme/812").lacks("bolt")
		if b == root {
			root.get(found.want(200, "Shard s1 was not searched").linkTo("@s2/saga?")).want(200, "Stuck at step ship")
		}
	}
	for _, query := range []string{"acme/812", "parcel-acme/812", "812&tenant=acme", "parcel-812&tenant=acme", "c7&tenant=acme"} {
		d.get("search?q="+query).want(200, "parcel-acme/812", "delivery acme/812").lacks("bolt")
	}
	stream := d.get("stream?id=parcel-acme/812").want(200, parcelContent, "state 0 1").lacks("bolt")
	d.get(stream.linkTo("trace?")).want(200, "delivery acme/812").lacks("bolt")
	livetest.Exec(t, d.pool, `UPDATE daybook.sagas SET began = 0`) // only the commands lead to the stream
	instance := d.get(stream.linkTo("saga?")).want(200, "daybook --shard s2 saga retry", `href="stream?id=parcel-acme%2F812"`)
	d.broken.Store(false)
	d.act(instance.linkTo("saga-retry"), "fixed").want(200, "on shard s2")
	d.act(d.get(stream.linkTo("deadletter?")).linkTo("deadletter-redrive"), "fixed").want(200)
	d.await("sagas?state=completed", "acme/812").lacks("bolt")
	d.await("deadletters?state=closed&tenant=acme", "acme/812")
	stop()

	up.Store(true)
	root.get("").want(200).lacks("cannot be read")
	root.get("search?q=colt").want(404)
	roundTrips := func(tenants int) int64 {
		livetest.Exec(t, p1, `INSERT INTO daybook.tenants (name, state, secret) SELECT gen_random_uuid(), 'suspended', '' FROM generate_series(1, $1::int)`, tenants)
		queries.Store(0)
		for address := range strings.FieldsSeq("? tenants @s1/streams @s1/events @s1/sagas @s1/commands @s1/deadletters") {
			root.get(address).want(200)
		}
		return queries.Load()
	}
	livetest.Exec(t, p1, `ALTER TABLE daybook.tenants DISABLE TRIGGER check_placed`)
	if few, many := roundTrips(1), roundTrips(1000); few == 0 || many > few+10 { // a new connection takes a few
		t.Errorf("the pages take %d queries with one tenant, and %d with 1,001", few, many)
	}

	t.Run("the list of tenants", func(t *testing.T) {
		livetest.Exec(t, p1, `DELETE FROM daybook.tenants;
INSERT INTO daybook.tenants (name, state, secret)
SELECT 't' || lpad(n::text, 5, '0'), CASE n WHEN 9000 THEN 'suspended' ELSE 'active' END, '' FROM generate_series(1, 10000) n;
INSERT INTO daybook.tenants (name, state, secret) VALUES ('acme', 'arriving', '');
INSERT INTO daybook.parked (consumer, version, sequence, partition, last_partition, state, first_position, last_position, queued)
SELECT consumer, version, 'daybook_tenant-t09999/', 0, 0, 'draining', 1, 2, 4321 FROM daybook.consumers WHERE kind = 'saga';
UPDATE daybook.placements SET target = 's1', source = 's2', destination = 's1', requested_at = now(), progressed_at = now(), lease_until = now() + interval '1 hour',
       worker = 'w', phase = 'copying', copied = 1200, total = 4000, obstacle = 'no <disk>', reason = '<b>why' WHERE tenant = 'acme'`)
		first := root.get("tenants").want(200, "acme s2 → s1 copying 1,200 of 4,000 events no <disk>", "<b>why", "acme s2 active moves to s1", "t09000", "t00045").lacks("t00046")
		first.want(200, "In this state since bolt s2 active 0 0 0 1", "t09999 s1 active 4,321 0 0 0", "acme s1 arriving")
		root.get(first.linkTo("tenants?after")).want(200, "t00046", "t00095").lacks("t00045", "t00096", "t09000", "bolt")
		root.get("tenants?name=0900").want(200, "t09000 s1 suspended", "t00900").lacks("acme")
		root.get("tenants?after=x").want(400)
		open(newShards(p1, d.pool), console.User{Role: console.Viewer}).get("tenants").want(200, "copying").lacks("<disk>")
	})

	livetest.Exec(t, d.pool, `UPDATE daybook.shard SET cluster = gen_random_uuid()`)
	root.get("").want(200, "another set of shards")
	swapped := newShards(d.pool, p1)
	open(swapped, viewer).get("").want(200, `that of shard "s2", not "s1"`)
	stranger := open(swapped, console.User{})
	stranger.get("").want(403)
	stranger.get("@s2/streams").want(403)
}
