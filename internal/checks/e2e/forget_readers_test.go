package e2e_test

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/privacy/erasure"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection"
)

const joinAsync = "SELECT email FROM readmodels.async WHERE key = $1"

func TestForgetDoesNotRebuildSendersOrOutsideWriters(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	fx := newPrivacyFixture(t)
	var app cardApp
	sender := lookupLog("sender", func(ctx context.Context, _ string) (string, error) {
		_, sent := app.Send(ctx, "of-cat", Enrol{"cat", emailOf("cat")})
		_, handled := app.cards.Handle(ctx, "of-cat", func(Card) ([]Enrolled, error) { return nil, nil })
		return "", errors.Join(sent, handled)
	})
	writer := visitLog("writer", true, joinAsync)
	writer.Handlers = append(writer.Handlers, projection.Handle(func(ctx context.Context, _ pgx.Tx, _ projection.Event[Visited]) error {
		projection.Queue(ctx, "INSERT INTO sent DEFAULT VALUES")
		return nil
	}))
	livetest.Exec(t, fx.pool, "CREATE TABLE sent ()")
	app = fx.newApp(cardView("async", 1, false), sender, writer, visitLog("chained", true, "SELECT max(email) FROM readmodels.writer WHERE key = $1"))
	fx.enrol(fx.start(app), "ann")
	fx.visit(app, "ann")
	livetest.Exec(t, fx.pool, "UPDATE sender_v1.sender SET email = 'kept'") // a rebuild would overwrite this marker
	fx.forget(app, "ann")
	if got := livetest.QueryValue[string](t, fx.pool, "SELECT email FROM readmodels.sender"); got != "kept" {
		t.Error("a handler that only sends commands was rebuilt")
	}
	fx.wantErasureFindings(app.App, "erasure-unchecked:chained erasure-unchecked:sender erasure-unchecked:writer")
}

func TestForgetNeedsOneMigrateForAllReaders(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	fx := newPrivacyFixture(t)
	both := visitLog("joined", true, joinAsync) // this projection also handles the subject's own events
	both.Events = eventstore.Join(visitEvents, cardEvents)
	both.Handlers = append(both.Handlers, projection.Handle(func(context.Context, pgx.Tx, projection.Event[Enrolled]) error { return nil }))
	all := []projection.Definition{cardView("async", 1, false), both, visitLog("chained", true, "SELECT max(email) FROM joined_v1.joined WHERE key = $1")}
	restricted := fx
	restricted.pool = livetest.RuntimeRole(t, fx.pool, "daybook")
	owner := fx.newApp(all...)
	livetest.Check(t, owner.Migrate(t.Context()))
	livetest.Exec(t, fx.pool, "GRANT ALL ON ALL TABLES IN SCHEMA readmodels TO PUBLIC")
	app := restricted.newApp(all...)
	livetest.Start(t, func(ctx context.Context) error { return app.Run(ctx) })
	fx.enrol(app, "ann")
	fx.visit(app, "ann")
	fx.visit(app, "ann")
	fx.wantEmailIn(fx.dumpTables(), "ann", "async_v1.email chained.email joined.email stream_snapshots.data")

	if _, err := app.Forget(fx.longContext(), "ann", "support", "test"); !errors.Is(err, erasure.ErrPending) || !strings.Contains(err.Error(), "App.Migrate") {
		t.Fatalf("before Migrate: got %v, want ErrPending with advice to call App.Migrate", err)
	}
	livetest.Check(t, fx.newApp(all...).Migrate(t.Context()))
	fx.forget(app, "ann")
	fx.wantEmailIn(fx.dumpTables(), "ann", "")
}

func TestForgetReportsPublicationsAndStaleMaterializedViews(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	fx := newPrivacyFixture(t)
	app := fx.start(fx.newApp(cardView("async", 1, false), mailingList("list", true, false), mailingList("called", true, true)))
	fx.enrol(app, "ann")
	livetest.Check(t, app.WaitIdle(fx.longContext()))
	livetest.Exec(t, fx.pool, `
CREATE PUBLICATION everything FOR TABLE readmodels.async_v1, list_v1.list, called_v1.called;
ALTER TABLE list_v1.list REPLICA IDENTITY FULL; ALTER TABLE called_v1.called REPLICA IDENTITY FULL;
CREATE MATERIALIZED VIEW report AS SELECT email FROM readmodels.async`)
	if status := fx.forget(app, "ann"); len(status.Unchecked) != 2 {
		t.Errorf("got unchecked copies %q, want 2", status.Unchecked)
	}
	fx.wantErasureFindings(app.App, "erasure-unchecked:list_v1.list erasure-unchecked:report")
	livetest.Exec(t, fx.pool, "REFRESH MATERIALIZED VIEW report")
	fx.wantErasureFindings(app.App, "erasure-unchecked:list_v1.list")
}

func TestFailingErasureDoesNotBlockOthers(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	fx := newPrivacyFixture(t)
	app := fx.newApp()
	livetest.Exec(t, fx.pool, "ALTER TABLE daybook.erasures ADD CONSTRAINT broken CHECK (subject <> 'ann' OR phase <> 'projections')")
	for _, person := range []string{"ann", "bob", "cat"} {
		livetest.Check(t, app.Erasures().Start(t.Context(), erasure.Request{Subject: person, Actor: "support", Reason: "test"}))
	}
	fx.forget(app, "bob")
	if !livetest.QueryValue[bool](t, fx.pool, "SELECT completed_at IS NOT NULL FROM daybook.erasures WHERE subject = 'cat'") {
		t.Error("an erasure in the same batch is pending")
	}
	if _, err := app.Forget(fx.longContext(), "ann", "support", "test"); !errors.Is(err, erasure.ErrPending) || !strings.Contains(err.Error(), `"broken"`) {
		t.Errorf("the failing erasure: got %v, want ErrPending that names the constraint", err)
	}
}
