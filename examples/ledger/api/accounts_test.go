package api_test

import (
	"net/http"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/examples/ledger/api"
	"github.com/daybook-go/daybook/examples/shared/exampletest"
)

const (
	jsonHeader     = "Content-Type: application/json"
	ifNoneMatchAny = "If-None-Match: *"
)

func TestAccounts(t *testing.T) {
	exampletest.Long(t)
	t.Parallel()
	w := newFixture(t)
	const body = `{"name":"assets:box a/b","neverBelowZero":true}`
	w.send(t, http.MethodPost, "/accounts", body, jsonHeader).
		expect(t, http.StatusPreconditionRequired, map[string]any{"type": "precondition-required"})
	opened := w.send(t, http.MethodPost, "/accounts", body, jsonHeader, ifNoneMatchAny, api.KeyHeader+": k1")
	opened.expect(t, http.StatusCreated, map[string]any{"name": "assets:box a/b", "neverBelowZero": true})
	path := opened.header.Get("Location")
	if opened.header.Get("ETag") != `"v1"` || path != "/accounts/assets:box%20a%2Fb" || opened.header.Get(api.TokenHeader) == "" {
		t.Errorf("got headers %v, want ETag v1, an escaped Location and a token", opened.header)
	}
	again := w.send(t, http.MethodPost, "/accounts", body, jsonHeader, ifNoneMatchAny, api.KeyHeader+": k1")
	if again.status != opened.status || again.text != opened.text || again.header.Get("ETag") != `"v1"` || again.header.Get(api.ReplayedHeader) != "true" {
		t.Errorf("repeat: got %d %v %s, want a replay", again.status, again.header, again.text)
	}
	w.send(t, http.MethodPost, "/accounts", body, jsonHeader, ifNoneMatchAny).
		expect(t, http.StatusPreconditionFailed, map[string]any{"field": "If-None-Match"})
	w.send(t, http.MethodPost, "/accounts", `{"name":" "}`, jsonHeader, ifNoneMatchAny).
		expect(t, http.StatusUnprocessableEntity, map[string]any{"field": "account", "rule": "account-name"})

	w.post(t, strings.Replace(strings.Replace(lunchWithoutKey, "assets:cash", "equity", 1), "expenses:food", "assets:box a/b", 1)).expect(t, http.StatusCreated, nil)
	read := w.send(t, http.MethodGet, path, "")
	if want := `{"name":"assets:box a/b","neverBelowZero":true,"balances":[{"account":"assets:box a/b","amount":"4.00","commodity":"EUR"}]}` + "\n"; read.text != want || read.header.Get("ETag") != `"v2"` {
		t.Errorf("got account %v %s, want version 2 with 4.00 EUR", read.header, read.text)
	}
	if a := w.send(t, http.MethodGet, path, "", `If-None-Match: "v1", W/"v2"`); a.status != http.StatusNotModified || a.text != "" || a.header.Get("ETag") != `"v2"` {
		t.Errorf("matching If-None-Match: got %d %v %q, want 304", a.status, a.header, a.text)
	}
	w.send(t, http.MethodGet, "/accounts/nowhere", "").expect(t, http.StatusNotFound, map[string]any{"type": "no-account", "value": "nowhere"})
}

func TestChangeTerms(t *testing.T) {
	exampletest.Long(t)
	t.Parallel()
	w := newFixture(t)
	w.post(t, lunch).expect(t, http.StatusCreated, nil)
	const path, never, free = "/accounts/assets:cash", `{"neverBelowZero":true}`, `{"neverBelowZero":false}`
	w.send(t, http.MethodPut, path, never, jsonHeader).expect(t, http.StatusPreconditionRequired, nil)
	old := w.send(t, http.MethodPut, path, never, jsonHeader, `If-Match: "v1"`)
	if old.expect(t, http.StatusPreconditionFailed, map[string]any{"field": "If-Match", "detail": "version 2"}); old.header.Get("ETag") != `"v2"` {
		t.Errorf("got headers %v, want ETag v2", old.header)
	}
	// The balance is -4.00. The refusal is stored with the idempotency key, so a later deposit does not change the
	// response.
	for try := range 2 {
		a := w.send(t, http.MethodPut, path, never, jsonHeader, `If-Match: "v2"`, api.KeyHeader+": k1")
		a.expect(t, http.StatusUnprocessableEntity, map[string]any{
			"type": "below-zero", "rule": "never-below-zero", "field": "account", "value": "assets:cash", "detail": "holds -4.00 EUR", "remedy": "cover the negative balance first",
		})
		if (a.header.Get(api.ReplayedHeader) == "true") != (try == 1) {
			t.Errorf("attempt %d: got headers %v, want only the repeat marked as a replay", try, a.header)
		}
		w.post(t, strings.NewReplacer("assets:cash", "equity", "expenses:food", "assets:cash").Replace(lunchWithoutKey)).expect(t, http.StatusCreated, nil)
	}
	changed := w.send(t, http.MethodPut, path, never, jsonHeader, `If-Match: "v1", "v4"`)
	if changed.expect(t, http.StatusOK, map[string]any{"name": "assets:cash", "neverBelowZero": true}); changed.header.Get("ETag") != `"v5"` {
		t.Errorf("got headers %v, want ETag v5", changed.header)
	}
	same := w.send(t, http.MethodPut, path, never, jsonHeader, `If-Match: *`)
	if same.expect(t, http.StatusOK, nil); same.header.Get("ETag") != `"v5"` || same.header.Get(api.TokenHeader) != changed.header.Get(api.TokenHeader) {
		t.Errorf("unchanged terms: got headers %v, want ETag v5 and the token of that version", same.header)
	}
	w.send(t, http.MethodPut, path, free, jsonHeader, `If-Match: "v5"`).expect(t, http.StatusOK, map[string]any{"neverBelowZero": false})
	w.send(t, http.MethodPut, "/accounts/nowhere", free, jsonHeader, `If-Match: *`).expect(t, http.StatusPreconditionFailed, nil)
	w.send(t, http.MethodPut, path, `{"name":"equity","neverBelowZero":true}`, jsonHeader, `If-Match: *`).expect(t, http.StatusBadRequest, map[string]any{"field": "name"})
	// Posting spans several streams, so it rejects If-Match.
	w.post(t, lunchWithoutKey, `If-Match: "v1"`).expect(t, http.StatusPreconditionFailed, nil)
}

func TestReversal(t *testing.T) {
	exampletest.Long(t)
	t.Parallel()
	w := newFixture(t)
	first := w.post(t, lunch)
	path := first.header.Get("Location")
	const on = `{"date":"2025-02-01"}`
	reversed := w.send(t, http.MethodPost, path+"/reversal", on, jsonHeader, api.KeyHeader+": k1")
	reversed.expect(t, http.StatusCreated, nil)
	again := w.send(t, http.MethodPost, path+"/reversal", on, jsonHeader, api.KeyHeader+": k1")
	if again.status != http.StatusCreated || again.text != reversed.text || again.header.Get("Location") != reversed.header.Get("Location") || again.header.Get(api.ReplayedHeader) != "true" {
		t.Errorf("repeat: got %d %v %s, want a replay", again.status, again.header, again.text)
	}
	by := reversed.body["key"]
	w.send(t, http.MethodGet, path, "").expect(t, http.StatusOK, map[string]any{"reversedBy": by})
	w.send(t, http.MethodGet, reversed.header.Get("Location"), "").expect(t, http.StatusOK, map[string]any{"reverses": first.body["key"], "date": "2025-02-01"})
	w.send(t, http.MethodPost, path+"/reversal", on, jsonHeader).expect(t, http.StatusConflict, map[string]any{"type": "reversed", "rule": "reversed-once"})
	for _, none := range []string{strings.Repeat("0", 64), "k1"} {
		w.send(t, http.MethodPost, "/entries/"+none+"/reversal", on, jsonHeader).expect(t, http.StatusNotFound, map[string]any{"type": "no-entry"})
	}
	w.send(t, http.MethodPost, path+"/reversal", `{"date":"soon"}`, jsonHeader).expect(t, http.StatusUnprocessableEntity, map[string]any{"field": "date"})
	token, err := eventstore.ParseToken(reversed.header.Get(api.TokenHeader))
	if err != nil {
		t.Fatal(err)
	}
	w.catchUp(t, token.String())
	if a := w.send(t, http.MethodGet, "/balances", "", tokenHeader(reversed)); a.text != `{"balances":[]}`+"\n" {
		t.Errorf("got balances %s, want none", a.text)
	}
}

func TestCallerBecomesActor(t *testing.T) {
	exampletest.Long(t)
	t.Parallel()
	w := newFixture(t)
	for _, name := range []string{"a b", "ä", strings.Repeat("a", 101)} {
		w.post(t, lunchWithoutKey, api.CallerHeader+": "+name).expect(t, http.StatusBadRequest, map[string]any{"field": api.CallerHeader})
	}
	w.post(t, lunchWithoutKey, api.CallerHeader+": ann").expect(t, http.StatusCreated, nil)
	var actors []string
	for event, err := range w.store.ReadAll(t.Context(), eventstore.Position{}, eventstore.Filter{}) {
		if err != nil {
			t.Fatal(err)
		}
		actors = append(actors, event.Metadata.Actor)
	}
	if got := strings.Join(actors, " "); got != "ann ann ann ann ann" {
		t.Errorf("got actors %s, want ann for all 5 events", got)
	}
}
