package preflight

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/eventstore/privacy/erasure"
	"github.com/daybook-go/daybook/internal/app/wiring"
	"github.com/daybook-go/daybook/internal/base/inner"
	"github.com/daybook-go/daybook/internal/command/buses"
	"github.com/daybook-go/daybook/internal/command/dispatch/limits"
	"github.com/daybook-go/daybook/internal/command/replaycheck"
	"github.com/daybook-go/daybook/internal/ops/erasing"
	"github.com/daybook-go/daybook/internal/projection/projector"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/store/losses"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/internal/worker/consumer"
	"github.com/daybook-go/daybook/internal/worker/sagadrops"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/saga"
)

// scenarios test the rows of the table. Each must raise the rows that it names, and also pass them.
var scenarios = map[string]struct {
	run  func(*fixture)
	rows []string
}{
	"definitions":   {testDefinitions, []string{"declared keys", "source of keys", "shared limits"}},
	"stored events": {testStoredEvents, []string{"stored data", "stored data at start", "imported data", "unreadable events", "unclaimed names", "renames", "privacy tags"}},
	"views":         {testViews, []string{"installed", "projection shapes", "consumers of appends", "view rows", "code of views", "compatible versions", "replays", "merged keys", "exposed read models", "access to read models"}},
	"sagas":         {testSagas, []string{"saga installation", "saga registration", "saga versions", "saga steps", "saga drops", "fit of an edit", "meanings of sagas"}},
	"database":      {testDatabase, []string{"history", "restore detection", "excess privileges", "privileges", "tenancy to rehearse"}},
	"grants":        {testGrants, []string{"open tables", "open queues", "grants of the role", "lost grants"}},
	"tags":          {testTags, []string{"new tags", "declared tags", "duplicate keys"}},
	"brokers":       {testBrokers, []string{"broker settings"}},
	"tenants":       {testTenants, []string{"tenancy", "tenancy to migrate", "security of tenants", "tables of tenants", "backup roles", "SQL of tenants"}},
	"erasures":      {testErasures, []string{"erasures", "remainders of erasures"}},
	"declarations":  {testDeclarations, []string{"declarations of projections"}},
	"topics":        {testTopics, []string{"history of topics"}},
	"mirrors":       {testMirrors, []string{"mirrors"}},
	"losses":        {testLosses, []string{"lost commits"}},
}

func TestEveryCheckIsRaisedAndPassed(t *testing.T) {
	t.Parallel()
	var covered []string
	for name, s := range scenarios {
		covered = append(covered, s.rows...)
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newFixture(t, nil)
			s.run(f)
			for _, row := range s.rows {
				if !slices.Contains(f.raised, row) || !slices.Contains(f.passed, row) {
					t.Errorf("%s needs a case that raises it, and one that passes", row)
				}
			}
		})
	}
	for _, row := range table {
		if !slices.Contains(covered, row.name) && row.name != "field names" && row.name != "failed checks" { // one only logs, and the other has a test of its own
			t.Errorf("no scenario tests the row %q", row.name)
		}
	}
}

func testDefinitions(f *fixture) {
	f.passes(f.release(orders, totals), "declared keys", "source of keys")
	f.raises(f.release(orders, withAggregate("quote", events), totals), "declared keys", "SharedIDs")
	f.raises(f.release(func(r *Release) { r.Program.NeedsKeys = true }), "source of keys", "Config.Privacy.KMS")

	shard := func(concurrency int) *bus.Bus {
		b := buses.New(buses.Config{})
		limit := bus.WithLimit(&bus.Limit{Concurrency: concurrency})
		bus.Handle(b, bus.TypeOf[pay]("pay", limit, bus.CallsOut()), func(context.Context, pay) (bus.Reply, error) { return bus.Reply{}, nil })
		return b
	}
	withLimits := func(first, second int) option {
		return func(r *Release) {
			r.Limits = &limits.Group{Shards: map[string]limits.Routes{"a": inner.Of(shard(first)), "b": inner.Of(shard(second))}}
		}
	}
	f.passes(f.release(withLimits(1, 1)), "shared limits")
	f.raises(f.release(withLimits(1, 2)), "shared limits", "limit-differs:pay")
}

func testStoredEvents(f *fixture) {
	type encrypted struct {
		ID    string `privacy:"subject"`
		Phone string `privacy:"personal"`
	}
	type plain struct{ ID, Phone string }
	customers := withAggregate("customer", eventstore.NewCatalog(eventstore.TypeOf[encrypted]("joined")))
	plainCustomers := withAggregate("customer", eventstore.NewCatalog(eventstore.TypeOf[plain]("joined")))
	f.Pool = pgtest.New(f)
	f.open()
	same := f.install(orders, customers)
	f.place("order", "1")
	f.passes(same, "stored data", "stored data at start", "unreadable events", "unclaimed names", "renames", "privacy tags")

	changed := f.release(withAggregate("order", placedAs[renamedField]()), customers)
	f.raises(changed, "stored data", "Cents")
	f.raises(changed, "stored data at start", "Cents")
	f.raises(changed, "unreadable events", "unreadable-events:order.placed")
	f.raises(f.release(withAggregate("purchase", events), customers), "renames", "renamed-aggregate:order")
	f.raises(f.release(customers), "unclaimed names", "unclaimed-aggregate:order")
	f.raises(f.release(orders, plainCustomers), "privacy tags", "personal-tag-lost:joined")

	f.passes(changed, "imported data") // nothing was imported
	_, err := f.Store.Import(f.Context(), func(yield func(eventstore.RecordedEvent, error) bool) {
		data := eventstore.EventData{ID: uuid.New(), Type: "order.lost", ContentType: "application/json", Data: []byte("{}")}
		yield(eventstore.RecordedEvent{Stream: eventstore.StreamID{Category: "order", ID: "2"}, Version: 1, RecordedAt: time.Now(), EventData: data}, nil)
	}, pgstore.ImportConfig{})
	livetest.Check(f, err)
	f.raises(same, "imported data", "order.lost")
}

func testTopics(f *fixture) {
	f.Pool = pgtest.New(f)
	f.install(orders)
	f.open()
	view := totalsView("totals", sum)
	view.Inline = false
	subscribed := f.release(orders, func(r *Release) {
		r.Program.Async = []projection.Definition{view}
		r.Program.Routes = []eventstore.Route{{Topic: "orders", Categories: []string{"order"}}}
		r.Program.ProjectionTopics = []*wiring.Subscription{{Config: outbox.SubscriptionConfig{Topic: "orders"}, Readers: []consumer.Ref{view.ConsumerRef()}}}
	})
	f.passes(subscribed, "history of topics")
	f.place("order", "1")
	f.raises(subscribed, "history of topics", "topic-lacks-history:totals")
}

func testViews(f *fixture) {
	f.Pool = pgtest.New(f)
	same := f.install(orders, totals)
	f.open(same.release.Program.Inline...)
	f.place("order", "1")
	f.passes(same, "installed", "projection shapes", "consumers of appends", "view rows", "merged keys", "exposed read models", "access to read models")

	f.raises(f.release(withView(totalsView("other", sum))), "installed", "other")
	f.raises(f.release(withCheckout(1, "pay")), "installed", `saga "checkout" is not installed`)
	f.raises(f.release(orders), "consumers of appends", "inline-projection-unregistered:totals")

	count := projection.On(projection.ByStream, func(n int, _ projection.Event[placed]) int { return n + 1 })
	reshaped := projection.View[string, int]{Name: "totals", Version: 1, Events: events, Inline: true, Folds: []projection.Fold[string, int]{count}}
	f.raises(f.release(withView(reshaped)), "projection shapes", "totals")

	var calls atomic.Int64
	impure := f.release(withView(totalsView("totals", func(total, projection.Event[placed]) total { return total{calls.Add(100)} })))
	f.raises(impure, "view rows", "view-differs-from-replay:totals")
	f.raises(impure, "code of views", "view-differs-from-replay:totals")
	raised := totalsView("totals", sum)
	raised.Version = 2
	f.raises(f.release(withView(raised)), "compatible versions", "CompatibleWith: 1")
	f.passes(same, "code of views", "compatible versions")
	for _, c := range []*Checker{same, impure} {
		c.CheckReplays(replaycheck.NewChecker(func(replaycheck.Fault) {}), f.Pool)
	}
	f.passes(impure, "replays")
	f.Development = true
	f.passes(same, "replays")
	f.raises(impure, "replays", "fold-not-pure:totals")

	f.open()
	f.place("quote", "1")
	f.raises(same, "merged keys", `categories ["order" "quote"]`)

	f.exec("ALTER TABLE readmodels.totals_v1 ENABLE ROW LEVEL SECURITY")
	f.raises(same, "exposed read models", "row-security-bypassed:readmodels.totals")
	f.exec("ALTER VIEW readmodels.totals SET (security_invoker = true); GRANT SELECT (key) ON readmodels.totals TO PUBLIC")
	f.raises(same, "access to read models", "sql-view-denied:readmodels.totals")
}

func testMirrors(f *fixture) {
	mirrorOf := func(view string) *projection.Mirror {
		return projection.NewMirror("search", totalsView(view, sum), func(context.Context, []projection.Change[string, total]) error { return nil })
	}
	withMirror := func(view string) option {
		return func(r *Release) { r.Program.Mirrors = []*projection.Mirror{mirrorOf(view)} }
	}
	f.Pool = pgtest.New(f)
	same := f.install(orders, totals, withMirror("totals"))
	livetest.Check(f, projector.InstallMirror(f.Context(), f.Pool, mirrorOf("totals")))
	f.passes(same, "mirrors")
	f.raises(f.release(withView(totalsView("other", sum)), withMirror("other")), "mirrors", `"totals" and "other"`)
}

func testSagas(f *fixture) {
	f.Pool = pgtest.New(f)
	f.open()
	f.place("order", "1")
	f.raises(f.release(withCheckout(1, "pay")), "saga installation", "saga.FromNow")

	same := f.install(withCheckout(1, "pay"), func(r *Release) { r.Program.Sagas[0] = saga.FromNow(r.Program.Sagas[0]) })
	progress, err := json.Marshal(flow.Progress{Plan: []string{"pay"}})
	livetest.Check(f, err)
	f.exec(`INSERT INTO daybook.sagas (saga, key, run, version, kind, state, progress, content_type, data, started_by)
		VALUES ('checkout', '1', 1, 1, 'process', 'running', $1, 'application/msgpack', '\x80', gen_random_uuid())`, progress)
	f.passes(same, "saga installation", "saga registration", "saga versions", "saga steps", "saga drops", "fit of an edit")

	f.raises(f.release(), "saga registration", "saga-unregistered:checkout")
	f.passes(f.release(func(r *Release) { r.RunsSagas = false }), "saga registration")
	f.raises(f.release(withCheckout(2, "pay")), "saga versions", "saga-version-missing:checkout")
	f.raises(f.release(withCheckout(1, "charge")), "saga steps", "saga-steps-changed:checkout")
	f.raises(f.release(), "fit of an edit", "daybook reset")

	batch := new(pgx.Batch)
	sagadrops.Add(batch, "daybook", "checkout", []sagadrops.Kind{{Cause: flow.AnswerUnmatched, Type: "order.placed"}})
	livetest.Check(f, f.Pool.SendBatch(f.Context(), batch).Close())
	f.raises(same, "saga drops", "saga-answer-unmatched:checkout")
	f.passes(f.release(), "saga drops") // the saga of another program

	f.passes(same, "meanings of sagas")
	f.exec("UPDATE daybook.consumers SET created_at = '2020-01-01'")
	f.raises(same, "meanings of sagas", ".KeepFirst()")
}

func testDatabase(f *fixture) {
	f.Pool = pgtest.New(f)
	c := f.release(tenants)
	f.passes(c, "history", "restore detection", "excess privileges", "privileges", "tenancy to rehearse")

	f.open()
	f.place("order", "1")
	f.raises(c, "tenancy to rehearse", "Tenants.Adopt")
	f.raises(c, "tenancy to migrate", "Tenants.Adopt")

	f.exec("ALTER SEQUENCE daybook.log_position CACHE 10")
	f.raises(c, "history", "log-unsafe:log_position")
	f.exec("CREATE OR REPLACE FUNCTION daybook.server_timeline() RETURNS bigint RETURN 0")
	f.raises(c, "restore detection", "restore-undetected")
	f.exec("GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA daybook TO PUBLIC")
	f.raises(c, "excess privileges", "privilege-excess:PUBLIC")
	f.exec("REVOKE EXECUTE ON ALL FUNCTIONS IN SCHEMA daybook FROM PUBLIC")
	f.raises(c, "privileges", "privilege-missing:PUBLIC")
}

func testLosses(f *fixture) {
	f.Pool = pgtest.New(f)
	c := f.release()
	f.passes(c, "lost commits")
	info, err := pgstore.SetEpoch(f.Context(), f.Pool, "", pgstore.EpochNew)
	livetest.Check(f, err)
	f.passes(c, "lost commits")
	livetest.Check(f, losses.RecordNewEpoch(f.Context(), f.Pool, "daybook"))
	f.raises(c, "lost commits", "commits-lost:epoch-"+info.Epoch.String()[:8])
}

func testTags(f *fixture) {
	withKey := func(value func(placed) string) option {
		return withAggregate("order", placedAs[placed](eventstore.Claims(eventstore.UniqueKey{Name: "ref"}, value)))
	}
	byRef := withKey(func(e placed) string { return e.Ref })
	f.Pool = pgtest.New(f)
	f.open()
	f.place("order", "1")
	f.place("order", "2")
	f.passes(f.release(byRef), "new tags", "duplicate keys")
	f.raises(f.release(withKey(func(placed) string { panic("no reference") })), "new tags", "order.placed")

	c := f.install(byRef)
	tags := c.release.Program.Tags(f.Pool, "daybook")
	livetest.Check(f, tags.Enforce(f.Context(), "ref"))
	livetest.Check(f, tags.CatchUp(f.Context(), "ref"))
	f.passes(c, "declared tags")
	f.raises(f.release(orders), "declared tags", "tag-undeclared")
	f.raises(c, "duplicate keys", "unique-key-duplicated:ref")
}

func testTenants(f *fixture) {
	testscale.Long(f.T)
	_, f.Pool = livetest.Server(f) // a role that may read all data would be a finding in the databases of other tests
	livetest.Check(f, postgres.Migrate(f.Context(), f.Pool, postgres.MigrateConfig{Logger: f.log.Logger()}))
	f.passes(f.release(), "tenancy to migrate", "tenancy")
	f.raises(f.release(tenants), "tenancy", "call App.Migrate first")
	f.passes(f.release(tenants), "tenancy to migrate", "tenancy")
	f.raises(f.release(), "tenancy", "the store has tenants")
	f.Development = true
	f.raises(f.release(), "tenancy to migrate", "daybook reset")

	c := f.install(tenants, orders, totals)
	f.passes(c, "security of tenants", "tables of tenants", "backup roles", "SQL of tenants")
	history := func(r *Release) { r.Program.EventTables = []string{"totals"} } // only an event table can lack its index by tenant
	f.exec("ALTER TABLE readmodels.totals_v1 DROP CONSTRAINT totals_v1_pkey")
	f.raises(f.release(tenants, orders, totals, history), "tables of tenants", "tenant-index-missing")
	f.exec(`UPDATE daybook.migrations SET applied_at = clock_timestamp();
CREATE OR REPLACE VIEW readmodels.totals WITH (security_invoker) AS TABLE readmodels.totals_v1`)
	f.raises(c, "SQL of tenants", sqlConverted)
	f.passes(f.release(tenants, orders, totals, func(r *Release) { r.Accept = []string{sqlConverted} }), "SQL of tenants")
	f.exec("CREATE ROLE backup LOGIN IN ROLE pg_read_all_data")
	f.raises(c, "backup roles", "backup-denied:backup")
	f.exec("ALTER TABLE readmodels.totals_v1 DISABLE ROW LEVEL SECURITY")
	f.raises(c, "security of tenants", "tenant-security-missing")
}

func testErasures(f *fixture) {
	testscale.Long(f.T)
	f.Pool = pgtest.New(f, pgtest.WithShortCaches())
	c := f.release(orders)
	f.open()
	f.place("order", "1")
	f.passes(c, "erasures")

	erasures := erasing.New(f.Pool, "daybook")
	livetest.Start(f, func(ctx context.Context) error { return inner.Of(erasures).Run(ctx, f.Pool, f.log.Logger()) })
	_, err := erasures.Await(f.Context(), erasure.Request{Subject: "ann", Actor: "test", Reason: "test"})
	livetest.Check(f, err)
	f.passes(c, "erasures")
	type customer struct {
		ID    string `privacy:"subject"`
		Phone string `privacy:"personal"`
	}
	livetest.Exec(f, f.Pool, "UPDATE daybook.erasures SET unencrypted = 1")
	f.raises(c, "erasures", "erasure-incomplete")
	status, err := erasures.Await(f.Context(), erasure.Request{Subject: "ann", Actor: "test", Reason: "test"})
	livetest.Check(f, err)
	if _, err = c.FinishErasure(status, "ann is forgotten"); !status.Complete() || !strings.Contains(fmt.Sprint(err), "erasure-incomplete") {
		f.Errorf("an erasure beside a value in clear text: complete is %t, and the error is %v", status.Complete(), err)
	}

	publishing := f.release(withAggregate("customer", eventstore.NewCatalog(eventstore.TypeOf[customer]("joined"))))
	publishing.release.Program.Publishes, publishing.release.Program.NeedsKeys = true, true
	f.passes(publishing, "remainders of erasures")
	livetest.Exec(f, f.Pool, "INSERT INTO daybook.consumers (consumer, version, kind, created_at) VALUES ('outbox-relay', 1, 'relay', '2020-01-01')")
	f.raises(publishing, "remainders of erasures", "erasure-unchecked:outbox-relay")
}
