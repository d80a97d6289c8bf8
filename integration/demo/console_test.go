//go:build unix

package demo

import (
	"os"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/eventstore/postgres/postgrestest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

// act clicks an action's button and confirms it.
func (b *browser) act(button, reason string) {
	b.t.Helper()
	b.click("a.button", "^"+button)
	b.fill("#reason", reason)
	b.inspect("confirm-" + button)
	b.click("#confirm", "")
	b.see("#history", reason)
}

func TestConsole(t *testing.T) {
	db := postgrestest.Empty(t)
	demo := startOn(t, postgrestest.URL(db), "-roles", "api", "-orders", "100")
	workers := demo.join(t, "-roles", "workers")
	b := startBrowser(t, demo.url+demo.console)
	demo.awaitProblems(t, db)
	visitPages(b)

	// withoutWorkers delays the effect of an action until its page has loaded, so only a refresh can show the result.
	withoutWorkers := func(act func()) {
		check(t, workers.stop(os.Interrupt))
		act()
		workers = demo.join(t, "-roles", "workers")
	}

	t.Log("find order 812 from the overview in one click, and by search in two")
	b.open("")
	b.click(`#headline a[href*="key=812"], #problems a[href*="key=812"]`, "")
	b.see("main", "carrier API: 503")
	b.open("")
	b.fill("#search", "812")
	b.navigate("#search", "", "form.requestSubmit()")
	b.inspect("search")
	b.click("#related-sagas a", "")
	b.see("main", "carrier API: 503")
	b.inspect("saga-stuck")
	b.until("a wrapped JSON line that is indented further than its key", `(line => {
		const value = line.querySelector(".key + span");
		value.textContent = "x".repeat(200);
		return [...value.getClientRects()].at(-1).left > line.querySelector(".key").getClientRects()[0].left;
	})(document.querySelector(".json .key + span").parentNode)`)

	t.Log("retry it")
	withoutWorkers(func() {
		b.act("retry", "the carrier is back")
		b.see(".heading .badge", "^stuck$")
		b.inspect("saga-retrying")
	})
	b.see(".heading .badge", "^completed$")
	b.inspect("saga-completed")
	b.open("stream?id=order-812")
	b.see("main", "order.confirmed")

	t.Log("redrive the dead letter")
	b.click(".sidebar a", "Dead letters")
	b.click("#letters a", "order-807")
	b.see("#explanation", "no tax rate")
	b.inspect("deadletter")
	b.act("redrive", "added the tax rate")
	b.see("#explanation", "^Resolved")
	b.inspect("deadletter-resolved")
	livetest.Until(t, db, "the invoice exists", "SELECT count(*) = 1 FROM daybook_demo_views.invoices WHERE order_id = '807'")

	t.Log("rebuild a view that lost a row")
	const hasOrder = "SELECT count(*) = 1 FROM daybook_demo_views.orders WHERE key = '812' AND value = 'confirmed'"
	livetest.Until(t, db, "the view has the order", hasOrder)
	b.click(".sidebar a", "Projections")
	b.click("main a", "^orders$")
	withoutWorkers(func() {
		livetest.Exec(t, db, "DELETE FROM daybook_demo_views.orders_v1 WHERE key = '812'")
		b.act("rebuild", "a row was deleted")
		b.see("#version-1-rebuild", "")
		b.inspect("projection-rebuilding")
	})
	b.see("#ended", "rebuild")
	b.inspect("projection-rebuilt")
	if !livetest.QueryValue[bool](t, db, hasOrder) {
		t.Error("the rebuild did not restore the row")
	}

	t.Log("verify a view with a wrong row, and rebuild only its stream")
	livetest.Exec(t, db, "UPDATE daybook_demo_views.orders_v1 SET value = 'open' WHERE key = '812'")
	b.act("verify", "routine")
	b.see("#verification", "1 difference")
	b.click(".sidebar a", "Overview")
	b.see("#headline", "orders v1 has 1 wrong row")
	b.inspect("overview-wrong-row")
	b.click("#headline a.button", "View projection")
	b.click("a.button", "^rebuild")
	b.see("#warning", "whole view")
	b.fill("#only-stream", "order-812")
	b.fill("#reason", strings.Repeat("æ", 300))
	b.inspect("confirm-rebuild-stream")
	b.click("#confirm", "")
	b.see("#history tr", `rebuild \(stream\)[^]*done`)
	b.inspect("projection-stream-rebuilt")
	livetest.Until(t, db, "the row is right", hasOrder)
	b.open("projection?name=invoices")
	b.see("main", "cannot be rebuilt")
	b.inspect("projection-without-rebuild")

	t.Log("each action is recorded, and no problem is left")
	b.click(".sidebar a", "Activity")
	for _, reason := range []string{"the carrier is back", "added the tax rate", "a row was deleted"} {
		b.see("main tr", "demo[^]*"+reason)
	}
	b.inspect("activity")
	b.click(".sidebar a", "Overview")
	b.see("#headline", "Nothing needs attention")
	b.inspect("overview-healthy")

	t.Log("an open Workers page shows a killed process first")
	b.open("workers")
	check(t, workers.cmd.Process.Kill())
	b.see("main section:first-of-type h2", "lost")
	b.inspect("workers-lost")
	b.open("")
	b.see("#consumer-orders-1", "no worker")

	t.Log("the policy blocks an inline script, and this test would notice")
	if evaluate[bool](b, `document.body.append(Object.assign(document.createElement("script"), {text: "window.ran = true"})), !!window.ran`) {
		t.Error("an inline script ran")
	}
	if got := b.problems(); !strings.Contains(got, "Content Security Policy") {
		t.Errorf("the browser reports %q, want a CSP violation", got)
	}

	t.Log("the page says when it is out of date")
	check(t, demo.stop(os.Interrupt))
	b.see("#stale", "not responding")
	b.screenshot("overview-stale")
}

// visitPages inspects the pages that the actions of TestConsole do not visit.
func visitPages(b *browser) {
	for _, page := range []struct{ name, path, want string }{
		{"streams", "streams", "order-801"},
		{"stream", "stream?id=order-807", "order.confirmed"},
		{"trace", "trace?id=request-807", "order.confirmed"},
		{"search-empty", "search?q=unknown", "Nothing found"},
		{"search-partial", "search?q=81", "order-812"},
		{"projections", "projections", "invoices"},
		{"projection", "projection?name=orders", "Segment"},
		{"sagas", "sagas", "812"},
		{"sagas-checkout", "sagas?saga=checkout", "completed"},
		{"sagas-refused", "sagas?outcome=refusal&since=1h", "803"},
		{"saga-compensated", "saga?saga=checkout&key=803", "order.cancel"},
		{"deadletters", "deadletters", "no tax rate"},
		{"schedules", "schedules", "restock-lamps"},
		{"schedule", "schedule?job=restock-honey", "restock-honey"},
		{"events", "events?category=order", "order.confirmed"},
		{"event-types", "event-types", "checkout"},
		{"commands", "commands", "Commands"},
		{"command-types", "command-types", "Pause another type"},
		{"commands-failed", "commands?state=failed", "Older than"},
		{"command-pause", "command-pause?type=order.cancel", "use no attempt"},
		{"results", "results", "Timed out"},
		{"workers", "workers", "holds the lease"},
		{"overview", "", "812"},
	} {
		b.open(page.path)
		b.see("main", page.want)
		b.inspect(page.name)
	}
}
