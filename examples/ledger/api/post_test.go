package api_test

import (
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/examples/ledger/account"
	"github.com/daybook-go/daybook/examples/ledger/api"
	"github.com/daybook-go/daybook/examples/ledger/journal"
)

var entryKeyPattern = regexp.MustCompile(`^[0-9a-f]{64}$`)

func TestPost(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	a := w.post(t, lunch)
	a.expect(t, http.StatusCreated, nil)
	if token, err := eventstore.ParseToken(a.header.Get(api.TokenHeader)); err != nil || token.IsZero() {
		t.Errorf("got token %q, error %v; want a valid token", a.header.Get(api.TokenHeader), err)
	}
	name, _ := a.body["key"].(string)
	if !entryKeyPattern.MatchString(name) || a.header.Get("Location") != "/entries/"+name {
		t.Errorf("got key %q and Location %q, want an entry key and its path", name, a.header.Get("Location"))
	}
	e := w.send(t, http.MethodGet, a.header.Get("Location"), "")
	e.expect(t, http.StatusOK, map[string]any{"key": name, "date": "2025-01-31", "description": "Lunch", "reversedBy": nil})
	if !strings.Contains(e.text, `{"account":"assets:cash","amount":"-4.00","commodity":"EUR"}`) {
		t.Errorf("entry %s lacks the cash posting", e.text)
	}
	for _, other := range []string{strings.Repeat("0", 64), "k1"} {
		w.send(t, http.MethodGet, "/entries/"+other, "").expect(t, http.StatusNotFound, map[string]any{"field": "key"})
	}
}

// A retry after a lost response writes nothing and gets the first response.
func TestPostReplaysResponse(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	first := w.post(t, lunchWithoutKey, api.KeyHeader+": k1")
	stored := w.countEvents(t)
	if first.status != http.StatusCreated || first.header.Get(api.ReplayedHeader) != "" {
		t.Fatalf("first post: got %d %v %s, want 201 and no replay", first.status, first.header, first.text)
	}
	for _, key := range []string{"k1", `"k1"`} {
		again := w.post(t, lunchWithoutKey, api.KeyHeader+": "+key)
		if again.status != first.status || again.text != first.text || again.header.Get(api.ReplayedHeader) != "true" {
			t.Errorf("repeat with key %s: got %d %v %s, want a replay", key, again.status, again.header, again.text)
		}
		for _, name := range []string{api.TokenHeader, "Location"} {
			if again.header.Get(name) != first.header.Get(name) {
				t.Errorf("%s: got %s %q, want %q", key, name, again.header.Get(name), first.header.Get(name))
			}
		}
	}
	w.post(t, strings.Replace(lunchWithoutKey, "Lunch", "Dinner", 1), api.KeyHeader+": k1").
		expect(t, http.StatusUnprocessableEntity, map[string]any{"type": "urn:daybook:ledger:key-used", "field": api.KeyHeader})
	if n := w.countEvents(t); n != stored {
		t.Errorf("got %d new events, want 0", n-stored)
	}
	// Idempotency keys are scoped by caller.
	other := w.post(t, lunchWithoutKey, api.KeyHeader+": k1", api.CallerHeader+": ann")
	if other.status != http.StatusCreated || other.body["key"] == first.body["key"] || other.header.Get(api.ReplayedHeader) != "" {
		t.Errorf("another caller: got %d %v %s, want a new entry", other.status, other.header, other.text)
	}
}

// The "key" field deduplicates an entry across different idempotency keys.
func TestPostDeduplicatesByEntryKey(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	first := w.post(t, lunch)
	stored := w.countEvents(t)
	for name, body := range map[string]string{
		"identical": lunch, "without trailing zeros": strings.ReplaceAll(lunch, "4.00", "4"),
		"with the hashed key": strings.Replace(lunch, "k1", first.body["key"].(string), 1),
	} {
		again := w.post(t, body)
		again.expect(t, http.StatusCreated, map[string]any{"key": first.body["key"], "already": true})
		token, err := eventstore.ParseToken(again.header.Get(api.TokenHeader))
		original, _ := eventstore.ParseToken(first.header.Get(api.TokenHeader))
		if err != nil || !covers(token, original) {
			t.Errorf("%s: got token %q, error %v; want one that covers the first post", name, again.header.Get(api.TokenHeader), err)
		}
	}
	for name, body := range map[string]string{
		"date": strings.Replace(lunch, "-31", "-30", 1), "text": strings.Replace(lunch, "Lunch", "Dinner", 1),
		"account": strings.Replace(lunch, "cash", "bank", 1), "commodity": strings.ReplaceAll(lunch, "EUR", "USD"),
		"amount": strings.ReplaceAll(lunch, "4.00", "4.01"),
	} {
		for try, key := range []string{"other " + name, "other " + name} { // the second attempt replays the refusal
			a := w.post(t, body, fmt.Sprintf("%s: %q", api.KeyHeader, key))
			a.expect(t, http.StatusConflict, map[string]any{"type": "name-used", "rule": "key-once", "remedy": "with a new key"})
			if a.header.Get(api.TokenHeader) != "" || (a.header.Get(api.ReplayedHeader) == "true") != (try == 1) {
				t.Errorf("%s, attempt %d: got headers %v, want no token and only the repeat marked as a replay", name, try, a.header)
			}
		}
	}
	if n := w.countEvents(t); n != stored {
		t.Errorf("got %d new events, want 0", n-stored)
	}
}

// The entry key derives from the idempotency key, so a repeat writes nothing even after the stored outcome is gone.
func TestPostDeduplicatesAfterKeyExpires(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	first := w.post(t, lunchWithoutKey, api.KeyHeader+": k1")
	stored := w.countEvents(t)
	if _, err := w.pool.Exec(t.Context(), "DELETE FROM daybook.outcomes"); err != nil {
		t.Fatal(err)
	}
	w.post(t, lunchWithoutKey, api.KeyHeader+": k1").expect(t, http.StatusCreated, map[string]any{"key": first.body["key"], "already": true})
	if n := w.countEvents(t); n != stored {
		t.Errorf("got %d new events, want 0", n-stored)
	}
}

func covers(token, other eventstore.Token) bool {
	at := map[int]eventstore.Position{}
	for _, m := range token.Marks() {
		at[m.Partition] = m.Position
	}
	for _, m := range other.Marks() {
		if at[m.Partition].Before(m.Position) {
			return false
		}
	}
	return true
}

// A plain entry differs from a reversal, even if their postings are equal.
func TestPostRejectsKeyOfReversal(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	first := w.post(t, lunch).body["key"].(string)
	reversal, err := w.book.Reverse(t.Context(), first, journal.Date{Year: 2025, Month: 2, Day: 1})
	if err != nil {
		t.Fatal(err)
	}
	w.post(t, fmt.Sprintf(`{"date":"2025-02-01","description":"Reversal of: Lunch","key":%q,"postings":[
		{"account":"expenses:food","amount":"-4.00","commodity":"EUR"},{"account":"assets:cash","amount":"4.00","commodity":"EUR"}]}`, reversal.Key)).
		expect(t, http.StatusConflict, map[string]any{"rule": "key-once"})
	w.send(t, http.MethodGet, "/entries/"+reversal.Key, "").expect(t, http.StatusOK, map[string]any{"reverses": first})
	w.send(t, http.MethodGet, "/entries/"+first, "").expect(t, http.StatusOK, map[string]any{"reversedBy": reversal.Key})
}

func TestConcurrentPostsWriteOnce(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	var all sync.WaitGroup
	var created, repeated, inProgress atomic.Int32
	for range 12 {
		all.Go(func() {
			switch a := w.post(t, lunchWithoutKey, api.KeyHeader+": k1"); {
			case a.status == http.StatusCreated && a.header.Get(api.ReplayedHeader) == "true":
				repeated.Add(1)
			case a.status == http.StatusCreated:
				created.Add(1)
			case a.status == http.StatusConflict && a.body["type"] == "urn:daybook:ledger:in-progress" && a.header.Get("Retry-After") != "":
				inProgress.Add(1)
			default:
				t.Errorf("unexpected response %d %v %s", a.status, a.header, a.text)
			}
		})
	}
	all.Wait()
	if created.Load() != 1 || w.countEvents(t) != 5 {
		t.Errorf("got %d created, %d replayed, %d in progress and %d events; want 1 created and 5 events",
			created.Load(), repeated.Load(), inProgress.Load(), w.countEvents(t))
	}
	if a := w.post(t, lunchWithoutKey, api.KeyHeader+": k1"); a.status != http.StatusCreated || a.header.Get(api.ReplayedHeader) != "true" {
		t.Errorf("later repeat: got %d %v %s, want a replay", a.status, a.header, a.text)
	}
}

// refusal is a request body with its expected error response.
type refusal struct {
	body   string
	status int
	want   map[string]any
}

func TestRefusedPosts(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	if _, err := w.book.Open(t.Context(), "assets:box", account.Open{NeverBelowZero: true}); err != nil {
		t.Fatal(err)
	}
	stored := w.countEvents(t)
	edit := func(old, new string) string { return strings.Replace(lunch, old, new, 1) }
	many := `{"date":"2025-01-31","postings":[` + strings.Repeat(`{"account":"a","amount":"0","commodity":"EUR"},`, journal.MaxPostings) +
		`{"account":"a","amount":"0","commodity":"EUR"}]}`
	for name, c := range map[string]refusal{
		"empty":          {"", 400, map[string]any{"detail": "empty", "remedy": "send JSON"}},
		"no JSON":        {"date=2025-01-31", 400, map[string]any{"remedy": "send JSON"}},
		"cut off":        {lunch[:len(lunch)-1], 400, nil},
		"two values":     {lunch + lunch, 400, map[string]any{"remedy": "send one value"}},
		"unknown member": {edit(`"date"`, `"day"`), 400, map[string]any{"field": "day", "detail": "no such member"}},
		"unknown nested": {edit(`"amount"`, `"value"`), 400, map[string]any{"field": "value", "detail": "no such member"}},
		"numeric amount": {edit(`"4.00"`, `4.00`), 400, map[string]any{"field": "amount", "remedy": "write a string"}},
		"string body":    {`"lunch"`, 400, nil},
		"not UTF-8":      {edit("Lunch", "Lun\xffch"), 400, map[string]any{"detail": "not UTF-8"}},
		"too large":      {edit("Lunch", strings.Repeat("x", 1<<20)), 413, map[string]any{"detail": "1048576"}},

		"no date":          {edit(`"2025-01-31"`, `""`), 422, map[string]any{"field": "date", "rule": "calendar", "remedy": "YYYY-MM-DD"}},
		"no such day":      {edit("01-31", "02-30"), 422, map[string]any{"field": "date", "value": "2025-02-30"}},
		"no amount":        {edit(`"4.00"`, `""`), 422, map[string]any{"field": "postings[0].amount", "rule": "plain-number", "remedy": "-1000.00"}},
		"exponent":         {edit("4.00", "4e0"), 422, map[string]any{"field": "postings[0].amount", "value": "4e0"}},
		"decimal comma":    {edit("-4.00", "-4,00"), 422, map[string]any{"field": "postings[1].amount", "value": "-4,00"}},
		"too many digits":  {edit("4.00", "12345678901234567890"), 422, map[string]any{"field": "postings[0].amount"}},
		"no postings":      {`{"date":"2025-01-31"}`, 422, map[string]any{"field": "postings", "rule": "has-postings"}},
		"excess postings":  {many, 422, map[string]any{"field": "postings", "remedy": "split"}},
		"unbalanced":       {edit("-4.00", "-4.01"), 422, map[string]any{"field": "postings", "value": "-0.01 EUR", "rule": "zero-sum", "remedy": "correct an amount"}},
		"one side":         {edit(`"-4.00","commodity":"EUR"`, `"4.00","commodity":"USD"`), 422, map[string]any{"rule": "both-sides"}},
		"no account":       {edit("assets:cash", ""), 422, map[string]any{"field": "postings[1].account", "rule": "account-name"}},
		"long account":     {edit("assets:cash", strings.Repeat("a", 401)), 422, map[string]any{"field": "postings[1].account", "rule": "account-name"}},
		"control":          {edit("EUR", `EU\u0007R`), 422, map[string]any{"field": "postings[0].commodity", "rule": "plain-text", "value": `EU\aR`}},
		"NUL":              {edit("Lunch", `Lu\u0000nch`), 422, map[string]any{"field": "description", "rule": "plain-text"}},
		"long description": {edit("Lunch", strings.Repeat("x", journal.MaxField+1)), 422, map[string]any{"field": "description", "rule": "field-size"}},
		"long key":         {edit("k1", strings.Repeat("k", 201)), 422, map[string]any{"field": "key"}},
		"key of two lines": {edit("k1", `k\n1`), 422, map[string]any{"field": "key", "value": `k\n1`}},
		"below zero": {edit("assets:cash", "assets:box"), 422, map[string]any{
			"field": "postings[1].account", "value": "assets:box", "rule": "never-below-zero", "detail": "would leave -4.00", "remedy": "post a deposit first",
		}},
	} {
		t.Run(name, func(t *testing.T) {
			a := w.post(t, c.body)
			a.expect(t, c.status, c.want)
			if a.body["status"] != float64(c.status) || a.body["title"] == "" || a.body["remedy"] == nil {
				t.Errorf("problem %s lacks its status, title or remedy", a.text)
			}
			if len(a.text) > 1000 {
				t.Errorf("the problem has %d bytes, want at most 1000", len(a.text))
			}
		})
	}
	for _, kind := range []string{"text/plain", "application/x-www-form-urlencoded", "application/json; charset=latin1", "", "json"} {
		w.send(t, http.MethodPost, "/entries", lunch, "Content-Type: "+kind).expect(t, http.StatusUnsupportedMediaType, map[string]any{"field": "Content-Type"})
	}
	w.send(t, http.MethodPost, "/entries", lunch, "Content-Type: application/json", "Content-Encoding: gzip").expect(t, http.StatusUnsupportedMediaType, nil)
	for _, key := range []string{`""`, `"`, "a b", strings.Repeat("k", 256), `"\u00e4"`} {
		w.post(t, lunchWithoutKey, api.KeyHeader+": "+key).expect(t, http.StatusBadRequest, map[string]any{"field": api.KeyHeader})
	}
	if n := w.countEvents(t); n != stored {
		t.Errorf("got %d new events, want 0", n-stored)
	}
	w.send(t, http.MethodPost, "/entries", lunch, "Content-Type: application/json; charset=UTF-8").expect(t, http.StatusCreated, nil)
}
