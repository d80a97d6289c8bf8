package main

import (
	"fmt"
	"html"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook/console"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/admin"
)

// awkwardItems must stay text wherever they appear.
var awkwardItems = []string{`-x 'a' "b"`, `$(touch x) /retry`, `<b>a:b</b>&step=hold`, strings.Repeat("k", 200)}

func fullBasket(first ...string) []string {
	for n := len(first); n < saga.MaxItems; n++ {
		first = append(first, fmt.Sprintf("sku-%03d", n))
	}
	return first
}

// page returns a page of the console, as an operator sees it.
func (m *market) page(route string, query ...string) string {
	m.t.Helper()
	c, err := console.New(m.app, console.Config{Authorize: func(http.ResponseWriter, *http.Request) (console.User, error) {
		return console.User{Name: "ann", Role: console.Operator, Payloads: true}, nil
	}})
	livetest.Check(m.t, err)
	defer c.Close()
	values := url.Values{"saga": {"basket"}}
	for pair := range slices.Chunk(query, 2) {
		values.Set(pair[0], pair[1])
	}
	response := httptest.NewRecorder()
	c.ServeHTTP(response, httptest.NewRequest(http.MethodGet, "/"+route+"?"+values.Encode(), nil))
	if response.Code != http.StatusOK {
		m.t.Errorf("%s %q: status %d: %s", route, query, response.Code, response.Body)
	}
	return response.Body.String()
}

func wantTexts(t *testing.T, got string, want ...string) {
	t.Helper()
	for _, text := range want {
		if !strings.Contains(got, text) {
			t.Errorf("%q is missing in:\n%s", text, got)
		}
	}
}

func wantShort(t *testing.T, why string) {
	t.Helper()
	if lines := strings.Count(why, "\n"); lines > 40 || len(why) > 10_000 {
		t.Errorf("the explanation has %d lines and %d bytes:\n%s", lines, len(why), why)
	}
}

func TestOperatorToolsShowItems(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	m := newMarket(t)
	items := fullBasket(awkwardItems...)
	items[100] = "sold tea"
	m.append("full", basketOpened{Step: "unreserve", Stall: "broken", Items: items})
	e := m.until("basket", "full", func(e admin.Explanation) bool { return e.Stuck && !awaitsItem(e) })
	if len(e.Problems) != 1 || e.Problems[0].Step != "reserve" || len(e.Problems[0].Items) != 199 || !slices.Equal(e.Retryable, []string{"reserve"}) {
		t.Fatalf("want one problem of 199 items, which one retry covers; got %+v, and Retryable %q", e.Problems, e.Retryable)
	}
	why := m.why("basket", "full")
	wantShort(t, why)
	wantTexts(t, why, "is stuck at reserve since", "199 items", "because reserve:sold tea was refused (sold out)", "196 more items of reserve (undo failed)")
	list, err := m.cli("list", "basket", "--stuck")
	livetest.Check(t, err)
	wantTexts(t, list, "compensation_failed  reserve  ")

	short, all := m.page("saga", "key", "full"), m.page("saga", "key", "full", "items", "all")
	wantTexts(t, short, "Retry 199 items of reserve", "199 undo failed, 1 refused", "sold tea", "Show 196 more")
	if strings.Contains(short, "sku-150</td>") && strings.Contains(short, "sku-151</td>") || strings.Contains(all, "<b>a:b") {
		t.Errorf("the page lists all items by default, or a key has become HTML:\n%s", short)
	}
	wantTexts(t, all, "sku-150")
	for _, item := range awkwardItems {
		wantTexts(t, html.UnescapeString(all), item, "step="+url.QueryEscape("reserve:"+item))
		wantTexts(t, html.UnescapeString(m.page("saga-mark", "key", "full", "step", "reserve:"+item)), "reserve:"+item)
		m.apply(m.remedies("basket", "full")[1]...) // marks the first stuck item
		if e := m.explain("basket", "full"); e.Compensated[len(e.Compensated)-1].Item != item {
			t.Errorf("%q was not marked: %+v", item, e.Compensated)
		}
	}

	m.repaired.Store(true)
	m.apply("retry", "basket", "full", "--step", "reserve:sku-007", "--reason", "one item")
	m.until("basket", "full", func(e admin.Explanation) bool { return len(e.Compensated) == 5 && e.Stuck })
	m.apply(m.remedies("basket", "full")[0]...)
	m.until("basket", "full", hasEnded)
	why = m.why("basket", "full")
	wantShort(t, why)
	wantTexts(t, why, "because reserve:sold tea was refused (sold out); undone: reserve (199 items), hold.")

	// The entries of the items do not push the cause out of the history.
	m.append("cancelled", basketOpened{Step: "review", Items: fullBasket()})
	m.until("basket", "cancelled", func(e admin.Explanation) bool { return strings.Contains(e.Awaits, "review") })
	m.append("cancelled", basketCancelled{})
	wantTexts(t, m.until("basket", "cancelled", hasEnded).Sentence, "because an event cancelled it (basket.cancelled)")

	// One action can cover all stuck items.
	m.repaired.Store(false)
	for _, action := range [][]string{{"mark", "--step", "reserve"}, {"retry"}} {
		key := action[0]
		m.append(key, basketOpened{Step: "unreserve", Stall: "broken", Items: []string{"a", "b", "sold"}})
		m.until("basket", key, func(e admin.Explanation) bool { return e.Stuck && !awaitsItem(e) })
		m.repaired.Store(key == "retry")
		m.apply(append(action, "basket", key, "--reason", "all items")...)
		m.until("basket", key, hasEnded)
	}
}

func TestOperatorToolsShowWaitsAndCancellations(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	m := newMarket(t)
	shipAfter := time.Now().Add(72 * time.Hour).UTC().Truncate(time.Second)
	m.append("pause", basketOpened{ShipAfter: shipAfter, Step: "reserve", Stall: "held", Items: []string{"tea"}})
	m.append("review", basketOpened{Step: "review"})
	m.append("pending", basketOpened{Step: "pay", Stall: "silent"})
	m.append("late", basketOpened{})
	livetest.Check(t, apptest.WaitIdle(t, m.app))
	m.append("pending", basketCancelled{})
	m.append("late", basketCancelled{})
	livetest.Check(t, apptest.WaitIdle(t, m.app))
	m.app.Close()
	m.start()

	until := shipAfter.Format(time.RFC3339)
	wantTexts(t, m.why("basket", "pause"), "has been waiting for the end of grace ("+until+")", "grace (waiting until "+until+")")
	wantTexts(t, m.page("saga", "key", "pause"), "Running normally", "End grace now")
	wantTexts(t, m.why("basket", "review"), "an answer to review (basket.approved)", "review (waiting until ")
	wantTexts(t, m.page("saga", "key", "review"), "Record result of review")
	wantTexts(t, m.why("basket", "pending"), "a cancellation is pending")
	wantTexts(t, m.page("saga", "key", "pending"), "A cancellation is pending")
	wantTexts(t, m.why("basket", "late"), "was completed", "a cancellation came too late")
	wantTexts(t, m.page("saga", "key", "late"), "A cancellation came too late", "refuse cancellation")

	m.apply("answer", "basket", "pending", "--step", "pay", "--refused", "--reason", "declined")
	if e := m.until("basket", "pending", hasEnded); e.Cancellation != "" || e.State != "compensated" {
		t.Errorf("the cancellation is %q after the pivot was refused: %s", e.Cancellation, e)
	}
	_, err := m.app.DeleteStream(t.Context(), stallType.Stream("held"), "ann", "test")
	apptest.WantError(t, err, "basket", "pause") // an item of that instance may still need its undo

	// Neither a wait nor a pause is stalled, however long it lasts.
	later := []admin.ExplainOption{admin.At(time.Now().Add(47 * time.Hour))}
	livetest.Check(t, apptest.WaitIdle(t, m.app))
	for _, key := range []string{"pause", "review"} {
		for _, p := range m.explain("basket", key, later...).Problems {
			if p.Reason != admin.ReasonOutboxBlocked { // by then, the manager's lease has expired
				t.Errorf("%s has the problem %+v", key, p)
			}
		}
	}
	livetest.Exec(t, m.pool, `UPDATE daybook.sagas SET started_at = started_at - interval '2 days', changed_at = changed_at - interval '2 days'`)
	if status, err := run(t, "status", "--database", pgtest.URL(m.pool)); err != nil || strings.Contains(status, "stuck instance") {
		t.Errorf("status: %v\n%s", err, status)
	}

	// An operator can postpone the end, or bring it forward.
	m.apply("pause", "basket", "pause", "--reason", "stocktaking")
	livetest.Exec(t, m.pool, `UPDATE daybook.sagas SET paused_at = paused_at - interval '1 day' WHERE key = 'pause'`)
	m.apply("resume", "basket", "pause", "--shift", "--reason", "counted")
	e := m.explain("basket", "pause")
	if end := e.Now[0].Until; end.Sub(shipAfter) < 24*time.Hour || !strings.Contains(e.Awaits, end.Format(time.RFC3339)) {
		t.Errorf("the pause ends at %v, want a day after %v: %s", end, shipAfter, e)
	}
	m.apply("answer", "basket", "pause", "--step", "grace", "--reason", "ship now")
	m.until("basket", "pause", hasEnded)
}
