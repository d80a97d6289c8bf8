package e2e_test

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/privacy/erasure"
	"github.com/daybook-go/daybook/internal/ops/overview"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/projection/admin"
)

type (
	weighed      struct{ Kilos int }
	weighedGrams struct{ Grams int }
	painted      struct{ Colour string }
)

var (
	weighedV1   = eventstore.TypeOf[weighed]("weighed")
	weighedV2   = eventstore.TypeOf[weighedGrams]("weighed", eventstore.Upcast(1, func(e weighed) (weighedGrams, error) { return weighedGrams{e.Kilos * 1000}, nil }))
	paintedType = eventstore.TypeOf[painted]("painted")
)

func wantShapeError(t *testing.T, err error, eventType string) {
	t.Helper()
	if changed, ok := errors.AsType[*projection.ShapeError](err); !ok || !strings.Contains(changed.Error(), eventType) {
		t.Errorf("got %v, want a ShapeError that names %q", err, eventType)
	}
}

// waitForNewerCode waits until the status shows that the table has stopped for newer code.
func (s *tableSite) waitForNewerCode() {
	s.t.Helper()
	var problems string
	livetest.Eventually(s.t, "the status names the cause", func() bool {
		status, err := overview.Read(s.t.Context(), s.pool, "daybook")
		livetest.Check(s.t, err)
		problems = fmt.Sprintf("%+v", status.Problems)
		return strings.Contains(problems, "newer code")
	}, func() string { return problems }, s.log.String)
}

func TestEventTableRefusesChangedEvents(t *testing.T) {
	t.Parallel()
	type (
		wider struct {
			Kilos int
			Scale int `oldcode:"ignore"`
		}
		hidden struct {
			Owner string `privacy:"subject" oldcode:"ignore"`
			Kilos int    `privacy:"personal"`
		}
		sameFields struct{ Kilos int }
	)
	s := newTableSite(t)
	r := s.release(1, weighedV1).start()
	r.add("thing-1", weighed{2})
	r.add("other-1", eventstore.EventData{Type: "painted", ContentType: "application/json", Data: []byte(`{"Colour":"red"}`)})
	r.settle()
	for _, changed := range []eventstore.AnyEventType{
		weighedV2, eventstore.TypeOf[wider]("weighed"), eventstore.TypeOf[hidden]("weighed"), eventstore.Retired("weighed"),
		eventstore.TypeOf[weighed]("measured", eventstore.RenamedFrom("weighed")),
	} {
		next := s.release(1, changed, eventstore.TypeOf[chain]("chain"))
		wantShapeError(t, next.Migrate(t.Context()), "weighed")
		_, err := next.Open(t.Context())
		wantShapeError(t, err, "weighed")
	}
	wantShapeError(t, s.release(1, weighedV1, paintedType).Migrate(t.Context()), "painted") // its row has no payload
	livetest.Check(t, s.release(1, eventstore.TypeOf[sameFields]("weighed", eventstore.EncodedAs(eventstore.JSON))).Migrate(t.Context()))

	// Installed tables hold this digest. If it changes, every application must raise its table's version.
	if got, want := livetest.QueryValue[string](t, s.pool, "SELECT digest FROM events_v1._forms"), "04650b868b68e084190c912a69cd0f2b"; got != want {
		t.Errorf("got the digest %s, want %s", got, want)
	}
}

func TestEventTableGainsATypeDuringARollingDeploy(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	s := newTableSite(t)
	old := s.release(1, weighedV1).start()
	old.add("thing-1", weighed{2})
	old.settle()

	next := s.release(1, weighedV1, paintedType)
	livetest.Check(t, next.Migrate(t.Context()))
	next.add("thing-1", painted{"red"})
	livetest.Eventually(t, "the old worker stops", func() bool { return strings.Contains(s.log.String(), "would skip events") }, s.log.String)
	if strings.Contains(s.log.String(), "has no payload") {
		t.Errorf("got a warning for a row that was not committed:\n%s", &s.log)
	}
	wantRows(t, s.pool, `weighed {"Kilos": 2}`)
	next.run().settle()
	wantRows(t, s.pool, `weighed {"Kilos": 2}`, `painted {"Colour": "red"}`)

	livetest.Check(t, s.release(1, weighedV1).Migrate(t.Context())) // a rollback starts
	type repainted struct {
		Colour string
		Finish string `oldcode:"ignore"`
	}
	wantShapeError(t, s.release(1, weighedV1, eventstore.TypeOf[repainted]("painted")).Migrate(t.Context()), "painted")
}

func TestEventTableWorkerWritesNoSecondForm(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	s := newTableSite(t)
	r := s.release(1, weighedV1).start()
	livetest.Exec(t, s.pool, "UPDATE events_v1._forms SET digest = 'of another release'")
	r.add("thing-1", weighed{2})
	s.waitForNewerCode()
	wantRows(t, s.pool)
	livetest.Exec(t, s.pool, "DELETE FROM events_v1._forms")
	r.settle()
	wantRows(t, s.pool, `weighed {"Kilos": 2}`)
}

func TestEventTableIsRebuiltSwitchedAndRolledBack(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	s := newTableSite(t)
	s.cfg.Schema = "Other Store"
	old := s.release(1, weighedV1).start()
	old.add("thing-1", weighed{2})
	old.settle()

	role := "bi_" + strings.ToLower(rand.Text())
	livetest.Exec(t, s.pool, "CREATE ROLE "+role+"; GRANT USAGE ON SCHEMA readmodels TO "+role+"; GRANT SELECT ON readmodels.events TO "+role)
	t.Cleanup(func() { livetest.Exec(t, s.pool, "DROP OWNED BY "+role+"; DROP ROLE "+role) })
	livetest.Exec(t, s.pool, "CREATE INDEX ON events_v1.events USING gin (payload jsonb_path_ops)")
	analystSees := func(want ...string) {
		t.Helper()
		livetest.Check(t, pgx.BeginFunc(t.Context(), s.pool, func(tx pgx.Tx) error {
			livetest.Exec(t, tx, "SET LOCAL ROLE "+role)
			wantRows(t, tx, want...)
			return nil
		}))
	}

	livetest.Exec(t, s.pool, "UPDATE events_v1.events SET payload = '{}'")
	livetest.Check(t, admin.New(s.pool, s.cfg.Schema).Rebuild(t.Context(), "events"))
	old.settle()
	analystSees(`weighed {"Kilos": 2}`)

	next := s.release(2, weighedV2).start()
	old.add("thing-1", weighed{3})
	next.settle()
	analystSees(`weighed {"Grams": 2000}`, `weighed {"Grams": 3000}`)
	if !livetest.QueryValue[bool](t, s.pool, "SELECT EXISTS (SELECT FROM pg_indexes WHERE schemaname = 'events_v2' AND indexdef LIKE '%gin%')") {
		t.Error("got no GIN index in version 2, want a copy")
	}

	next.stop()
	old.stop()
	back := s.release(1, weighedV1).start()
	back.add("thing-1", weighed{4})
	back.settle()
	analystSees(`weighed {"Kilos": 2}`, `weighed {"Kilos": 3}`, `weighed {"Kilos": 4}`)
}

func TestEventTableWaitsAtANewerVersion(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	s := newTableSite(t)
	old := s.release(1, weighedV1).start()
	next := s.release(2, weighedV2)
	livetest.Check(t, next.Migrate(t.Context()))
	next.add("thing-1", weighedGrams{5})
	old.add("thing-1", weighed{2})
	s.waitForNewerCode()
	wantRows(t, s.pool)
	next.run().settle()
	wantRows(t, s.pool, `weighed {"Grams": 5}`, `weighed {"Grams": 2000}`)
}

func TestEventTableNeedsNoKeysAndFewGrants(t *testing.T) {
	t.Parallel()
	s := newTableSite(t)
	s.cfg.Roles = []daybook.Role{daybook.API}
	writer := s.release(1, eventstore.TypeOf[joinedAsJSON]("joined")).start()
	writer.add("thing-1", joinedAsJSON{"m1", secret})
	writer.stop()

	// This worker's role and simple protocol are those of a deployment behind a pooler. Its type lacks the tags.
	type joined struct{ Member, Mail string }
	cfg := livetest.RuntimeRole(t, s.pool, "daybook").Config()
	cfg.ConnConfig.DefaultQueryExecMode = pgx.QueryExecModeExec
	register := func(app *daybook.App) *daybook.App {
		app.EventTable("keyless", 1, eventstore.NewCatalog(eventstore.TypeOf[joined]("joined")))
		return app
	}
	livetest.Check(t, register(daybook.New(s.pool, daybook.Config{Logger: s.cfg.Logger})).Migrate(t.Context()))
	worker := register(daybook.New(livetest.Connect(t, cfg), daybook.Config{Logger: s.cfg.Logger}))
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	livetest.Check(t, worker.Run(ctx, worker.WaitIdle))
	if got := livetest.QueryValue[string](t, s.pool, "SELECT payload ->> 'Mail' FROM readmodels.keyless"); got != "[erased]" {
		t.Errorf("got %q, want [erased]", got)
	}
}

func TestForgetLeavesTheEventTableAlone(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	type joined struct{ Member, Mail string }
	s := newTableSite(t)
	old := s.release(1, eventstore.TypeOf[joined]("joined")).start()
	old.add("thing-1", joined{"early", secret})
	old.settle()
	old.stop()
	r := s.release(2, eventstore.TypeOf[joinedAsJSON]("joined")).start()
	r.add("thing-2", joinedAsJSON{"late", secret})
	r.settle()
	wantRows(t, s.pool, `joined {"Member": "early"}`, `joined {"Member": "late"}`)
	livetest.Exec(t, s.pool, "CREATE MATERIALIZED VIEW totals AS SELECT type, count(*) FROM readmodels.events GROUP BY 1")

	const tableID = "SELECT 'events_v2.events'::regclass::oid::bigint"
	before := livetest.QueryValue[int64](t, s.pool, tableID)
	status, err := r.Forget(t.Context(), "late", "test", "request")
	if err != nil || !status.Complete() || status.Events != 1 || len(status.Unchecked) > 0 {
		t.Errorf("got %+v and the error %v, want a complete erasure of one event", status, err)
	}
	if livetest.QueryValue[int64](t, s.pool, tableID) != before {
		t.Error("got a rebuilt table, want the same one")
	}

	// Version 1 is older than the tag, and still holds the value of this subject.
	status, err = r.Forget(t.Context(), "early", "test", "request")
	if !errors.Is(err, erasure.ErrPending) || !strings.Contains(err.Error(), "daybook projection drop events 1") {
		t.Errorf("got %+v and the error %v, want a request to drop version 1", status, err)
	}
}

func TestSQLGuideStatementsRun(t *testing.T) {
	t.Parallel()
	s := newTableSite(t)
	r := s.release(1, eventstore.TypeOf[PermitIssued]("permit.issued")).start()
	r.add("permit-17", PermitIssued{"Harbour", 250})
	r.settle()
	guide, err := os.ReadFile("../../../docs/guides/sql.md")
	livetest.Check(t, err)
	for _, block := range strings.Split(string(guide), "```sql\n")[1:] {
		block, _, _ = strings.Cut(block, "```")
		for statement := range strings.SplitSeq(strings.ReplaceAll(block, "analyst", "PUBLIC"), ";\n") {
			if rows := livetest.Exec(t, s.pool, statement); strings.Contains(statement, "'permit") && rows != 1 {
				t.Errorf("got %d rows, want 1: %s", rows, statement)
			}
		}
	}
}

func TestEventTableFollowsASubscription(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	broker := gochannel.NewGoChannel(gochannel.Config{Persistent: true}, nil)
	t.Cleanup(func() { livetest.Check(t, broker.Close()) })
	s := newTableSite(t)
	r := s.release(1, weighedV1)
	r.Publish("things", broker)
	r.Subscribe(broker, outbox.SubscriptionConfig{Topic: "things"})
	r.start()
	livetest.Check(t, pgx.BeginFunc(t.Context(), s.pool, func(tx pgx.Tx) error {
		return outbox.Enqueue(t.Context(), tx, outbox.Message{Topic: "things", Key: "thing-1", Type: "mail.send", Data: []byte("hello")})
	}))
	r.add("thing-1", weighed{2}, eventstore.EventData{Type: "foreign", Data: []byte{1}})
	r.settle()
	wantRows(t, s.pool, `weighed {"Kilos": 2}`, "foreign (unknown type)")
}

func TestEventTableMayReplaceAHandlerProjection(t *testing.T) {
	t.Parallel()
	s := newTableSite(t)
	old := &tableRelease{App: daybook.New(s.pool, s.cfg), t: t, events: eventstore.NewCatalog(weighedV1)}
	registerThings(old.App, "thing", old.events)
	old.Project(projection.Projection{Name: "by_hand", Version: 1, ForeignTables: true, Events: old.events, Handlers: []projection.Handler{
		projection.Handle(func(context.Context, pgx.Tx, projection.Event[weighed]) error { return nil }),
	}})
	old.start().add("thing-1", weighed{2})
	old.settle()
	old.stop()
	s.release(1, weighedV1).start().settle()
	wantRows(t, s.pool, `weighed {"Kilos": 2}`)
}

func TestEventTableNamesTheGrantsOfALateRole(t *testing.T) {
	t.Parallel()
	s := newTableSite(t)
	s.cfg.Roles = []daybook.Role{daybook.API}
	s.release(1, weighedV1).start().add("thing-1", weighed{2})
	worker := daybook.New(livetest.RuntimeRole(t, s.pool, "daybook"), daybook.Config{Logger: s.cfg.Logger})
	worker.EventTable("events", 1, eventstore.NewCatalog(weighedV1))
	livetest.Start(t, func(ctx context.Context) error { return worker.Run(ctx) })
	var statement string
	livetest.Eventually(t, "the log names the statement", func() bool {
		_, rest, _ := strings.Cut(s.log.String(), "run `")
		statement, _, _ = strings.Cut(rest, "`")
		return statement != ""
	})
	livetest.Exec(t, s.pool, strings.ReplaceAll(statement, `\"`, `"`))
	livetest.Until(t, s.pool, "the row is written", "SELECT count(*) = 1 FROM events_v1.events")
}

func TestEventTableErrorsNameItsArguments(t *testing.T) {
	t.Parallel()
	s := newTableSite(t)
	livetest.Check(t, s.release(1, weighedV1).Migrate(t.Context()))
	changed := s.release(1, weighedV2).Migrate(t.Context())
	s.cfg.Schema = "tenant"
	for _, err := range []error{changed, s.release(1, weighedV1).Migrate(t.Context())} {
		if text := fmt.Sprint(err); !strings.Contains(text, "App.EventTable") || strings.Contains(text, "Tables") || strings.Contains(text, "Setup") {
			t.Errorf("got %v, want an error that names only App.EventTable", err)
		}
	}
}
