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
	c := newClub(t)
	var app clubApp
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
	livetest.Exec(t, c.pool, "CREATE TABLE sent ()")
	app = c.app(cardView("async", 1, false), sender, writer, visitLog("chained", true, "SELECT max(email) FROM readmodels.writer WHERE key = $1"))
	c.enrol(c.start(app), "ann")
	c.visit(app, "ann")
	livetest.Exec(t, c.pool, "UPDATE sender_v1.sender SET email = 'kept'") // a rebuild undoes it
	c.forget(app, "ann")
	if got := livetest.QueryValue[string](t, c.pool, "SELECT email FROM readmodels.sender"); got != "kept" {
		t.Error("a handler that only sends commands was rebuilt")
	}
	c.wantFindings(app.App, "erasure-unchecked:chained erasure-unchecked:sender erasure-unchecked:writer")
}

func TestForgetNeedsOneMigrateForAllReaders(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	c := newClub(t)
	both := visitLog("joined", true, joinAsync) // it has events of the subject too
	both.Events = eventstore.Join(visitEvents, clubEvents)
	both.Handlers = append(both.Handlers, projection.Handle(func(context.Context, pgx.Tx, projection.Event[Enrolled]) error { return nil }))
	all := []projection.Definition{cardView("async", 1, false), both, visitLog("chained", true, "SELECT max(email) FROM joined_v1.joined WHERE key = $1")}
	restricted := c
	restricted.pool = livetest.RuntimeRole(t, c.pool, "daybook")
	owner := c.app(all...)
	livetest.Check(t, owner.Migrate(t.Context()))
	livetest.Exec(t, c.pool, "GRANT ALL ON ALL TABLES IN SCHEMA readmodels TO PUBLIC")
	app := restricted.app(all...)
	livetest.Start(t, func(ctx context.Context) error { return app.Run(ctx) })
	c.enrol(app, "ann")
	c.visit(app, "ann")
	c.visit(app, "ann")
	c.wantLeaks(c.copyTables(), "ann", "async_v1.email chained.email joined.email stream_snapshots.data")

	if _, err := app.Forget(c.patient(), "ann", "support", "test"); !errors.Is(err, erasure.ErrPending) || !strings.Contains(err.Error(), "App.Migrate") {
		t.Fatalf("before Migrate: %v", err)
	}
	livetest.Check(t, c.app(all...).Migrate(t.Context()))
	c.forget(app, "ann")
	c.wantLeaks(c.copyTables(), "ann", "")
}

func TestForgetNamesPublicationsAndStaleMaterializedViews(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	c := newClub(t)
	app := c.start(c.app(cardView("async", 1, false), mailingList("list", true, false), mailingList("called", true, true)))
	c.enrol(app, "ann")
	livetest.Check(t, app.WaitIdle(c.patient()))
	livetest.Exec(t, c.pool, `
CREATE PUBLICATION everything FOR TABLE readmodels.async_v1, list_v1.list, called_v1.called;
ALTER TABLE list_v1.list REPLICA IDENTITY FULL; ALTER TABLE called_v1.called REPLICA IDENTITY FULL;
CREATE MATERIALIZED VIEW report AS SELECT email FROM readmodels.async`)
	if status := c.forget(app, "ann"); len(status.Unchecked) != 2 {
		t.Errorf("unchecked: %q", status.Unchecked)
	}
	c.wantFindings(app.App, "erasure-unchecked:list_v1.list erasure-unchecked:report")
	livetest.Exec(t, c.pool, "REFRESH MATERIALIZED VIEW report")
	c.wantFindings(app.App, "erasure-unchecked:list_v1.list")
}

func TestABrokenErasureHoldsUpNoOther(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	c := newClub(t)
	app := c.app()
	livetest.Exec(t, c.pool, "ALTER TABLE daybook.erasures ADD CONSTRAINT broken CHECK (subject <> 'ann' OR phase <> 'projections')")
	for _, person := range []string{"ann", "bob", "cat"} {
		livetest.Check(t, app.Erasures().Start(t.Context(), erasure.Request{Subject: person, Actor: "support", Reason: "test"}))
	}
	c.forget(app, "bob")
	if !livetest.QueryValue[bool](t, c.pool, "SELECT completed_at IS NOT NULL FROM daybook.erasures WHERE subject = 'cat'") {
		t.Error("an erasure in the same batch is pending")
	}
	if _, err := app.Forget(c.patient(), "ann", "support", "test"); !errors.Is(err, erasure.ErrPending) || !strings.Contains(err.Error(), `"broken"`) {
		t.Errorf("the broken erasure: %v", err)
	}
}
