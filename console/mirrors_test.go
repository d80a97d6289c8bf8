package console_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"testing"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/console"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/mirrortest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/projection/admin"
)

const (
	searchMirror = "mirror?name=search"
	resendSearch = "mirror-resend?name=search"
)

type orderIndex = mirrortest.Target[string, apptest.Order]

func withMirror(target *orderIndex) func(*daybook.App) {
	return func(app *daybook.App) {
		apptest.RegisterOrders(app)
		app.Project(apptest.OrderStatus)
		app.Mirror(projection.NewMirror("search", apptest.OrderStatus, target.Apply))
	}
}

func TestMirrorPageShowsRejectedRowsAndResends(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	var target orderIndex
	target.Before(func(_ context.Context, batch []projection.Change[string, apptest.Order]) error {
		for _, c := range batch {
			if c.Key == "<culprit>" {
				return errors.New("invalid document")
			}
		}
		return nil
	})
	pool := pgtest.Empty(t)
	app := apptest.Start(t, apptest.NewWithTenants(t, pool, withMirror(&target)))
	acme := apptest.AddTenant(t, app, "acme")
	apptest.AddTenant(t, app, "bolt")
	for _, key := range []string{"1", "<culprit>"} {
		_, err := app.Send(acme, key, apptest.Place{Cents: 5})
		livetest.Check(t, err)
	}
	b := visit(t, app, operator)
	livetest.Eventually(t, "the page has the row and its error", func() bool {
		page := b.get(searchMirror)
		return page.has("invalid document") && page.has("send 1 row of view") && len(target.Rows("acme")) == 1
	})
	b.get(searchMirror).want(200, `{"key": "<culprit>"} acme`, "Failed rows 1 of those").lacks("<culprit>")
	b.get(searchMirror+"&tenant=bolt").want(200, "None of tenant bolt").lacks(`id="row-`)
	b.get("mirrors").want(200, "search failing order_status v1")
	overview := b.get("").want(200, `href="mirror?name=search">View mirror`)
	if regexp.MustCompile(`send row [0-9a-f]{32}`).MatchString(overview.body) {
		t.Errorf("the alarm leads with an ID:\n%s", overview.text())
	}

	visit(t, app, viewer).get(searchMirror).want(200, "Error text hidden", "keys are hidden").lacks("culprit", "invalid document", "mirror-resend")
	restricted := visit(t, app, console.User{Name: "otto", Role: console.Operator})
	restricted.get("").want(200, "View mirror")
	for _, address := range []string{"", "workers"} {
		b.get(address).want(200, "invalid document")
		restricted.get(address).want(200, "Error text hidden").lacks("culprit", "invalid document")
	}

	target.Fail(nil)
	livetest.Check(t, apptest.WaitIdle(t, app))
	target.Clear()
	stale := b.get(resendSearch).want(200, "of every tenant")
	b.act(resendSearch, "the index was lost").want(200, "Resend requested.", "ada resend the index was lost")
	b.send(http.MethodPost, resendSearch, stale.form("again")).want(409, "The state has changed")
	livetest.Check(t, apptest.WaitIdle(t, app))
	if rows := target.Rows("acme"); len(rows) != 2 {
		t.Errorf("after the resend, the target has %v", rows)
	}
	b.get("activity").want(200, `<a href="mirror?name=search">mirror search</a>`)
}

func TestFailedRowsOfAMirrorArePaged(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	app := apptest.New(t, pool, withMirror(new(orderIndex)))
	b := visit(t, app, operator)
	b.get("mirrors").want(200, "No mirrors")
	b.get(resendSearch).want(404, `No mirror named "search"`)
	ops := admin.New(pool, "")
	if err := ops.Resend(t.Context(), "search"); !errors.Is(err, admin.ErrRefused) {
		t.Errorf("got %v, want a refusal", err)
	}
	if actions, err := ops.History(t.Context(), ""); len(actions) > 0 || err != nil {
		t.Errorf("the refusal has left %v, error %v", actions, err)
	}

	livetest.Check(t, app.Migrate(t.Context()))
	livetest.Exec(t, pool, `INSERT INTO daybook.mirror_marks (id, mirror, state, key, changed_at)
		SELECT lpad(n::text, 32, '0')::uuid, 'search', 'rejected', jsonb_build_object('key', n), now() FROM generate_series(1, 51) n`)
	next := fmt.Sprintf("after=%032d", 50)
	first := b.get(searchMirror).want(200, "No process sends mirror search", "Failed rows 51 of those", next)
	if n := strings.Count(first.body, `id="row-`); n != 50 {
		t.Errorf("the first page has %d rows, want 50", n)
	}
	b.get(searchMirror+"&"+next).want(200, `{"key": 51} rejected`).lacks("Next page")
	b.act(resendSearch, "new index").want(200, "No worker is running")
}
