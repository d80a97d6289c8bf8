package api_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/examples/ledger/api"
	"github.com/daybook-go/daybook/examples/shared/exampletest"
)

const (
	cashPath = "/balances/assets:cash"
	// patientPath asks for the longest wait, maxWait. An answer that comes sooner has not waited for the timeout.
	patientPath = cashPath + "?wait=30"
	maxWait     = 30 * time.Second
)

func tokenHeader(a reply) string { return api.TokenHeader + ": " + a.header.Get(api.TokenHeader) }

func TestReadWithToken(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	posted := w.post(t, lunch)
	w.send(t, http.MethodGet, cashPath, "").expect(t, http.StatusOK, nil) // a read without a token does not wait
	w.catchUp(t, posted.header.Get(api.TokenHeader))
	for path, want := range map[string]string{
		cashPath:            `{"account":"assets:cash","balances":[{"account":"assets:cash","amount":"-4.00","commodity":"EUR"}]}`,
		"/balances":         `{"balances":[{"account":"assets:cash","amount":"-4.00","commodity":"EUR"},{"account":"expenses:food","amount":"4.00","commodity":"EUR"}]}`,
		"/balances/unknown": `{"account":"unknown","balances":[]}`,
	} {
		a := w.send(t, http.MethodGet, path, "", tokenHeader(posted), "Prefer: wait=9")
		if a.status != http.StatusOK || a.text != want+"\n" {
			t.Errorf("%s: %d %s, want %s", path, a.status, a.text, want)
		}
		if a.header.Get("Preference-Applied") != "wait=9" || a.header.Get(api.LagHeader) != "" || a.header.Get("Cache-Control") != "private, no-cache" {
			t.Errorf("%s: unexpected headers %v", path, a.header)
		}
	}
	if a := w.send(t, http.MethodHead, cashPath, "", tokenHeader(posted)); a.status != http.StatusOK {
		t.Errorf("HEAD: got status %d, want 200", a.status)
	}
}

// Account names may contain characters that must be escaped in a path.
func TestAccountNamesAreEscapedInPaths(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	posted := w.post(t, strings.Replace(lunch, "assets:cash", `assets:a/b %ü`, 1))
	w.catchUp(t, posted.header.Get(api.TokenHeader))
	if a := w.send(t, http.MethodGet, "/balances/assets:a%2Fb%20%25%C3%BC", "", tokenHeader(posted)); !strings.Contains(a.text, `"-4.00"`) {
		t.Errorf("got %d %s, want a balance of -4.00", a.status, a.text)
	}
	for path, field := range map[string]string{"/balances/%00": "account", "/balances/%ff": "account", "/entries/%00": "key", "/accounts/%ff": "name"} {
		w.send(t, http.MethodGet, path, "").expect(t, http.StatusBadRequest, map[string]any{"field": field})
	}
}

func TestStaleReads(t *testing.T) {
	exampletest.Long(t)
	t.Parallel()
	w := newFixture(t)
	first := w.post(t, lunch)
	w.catchUp(t, first.header.Get(api.TokenHeader))
	second := w.post(t, strings.Replace(lunch, "k1", "k2", 1))

	// The lag is exact only if the database answers within the wait, as it does in fake time.
	a := w.getInFakeTime(t, cashPath+"?wait=2s", tokenHeader(second))
	a.expect(t, http.StatusServiceUnavailable, map[string]any{
		"type": "stale", "detail": "no process is updating the data", "working": false, "remedy": "do not post again", "behind": float64(3),
	})
	if a.header.Get("Retry-After") == "" || a.took < 2*time.Second || a.body["want"] == a.body["have"] {
		t.Errorf("after %s: got %v %s, want a 2 s wait, Retry-After and a lag", a.took, a.header, a.text)
	}
	a = w.getInFakeTime(t, cashPath+"?wait=2s", tokenHeader(second), "Prefer: foo; bar, handling=lenient")
	a.expect(t, http.StatusOK, nil)
	if !strings.Contains(a.text, `"amount":"-4.00"`) || !strings.Contains(a.text, `"stale":{"want":`) ||
		a.header.Get("Preference-Applied") != "handling=lenient" || a.header.Get(api.LagHeader) != "3" {
		t.Errorf("got %v %s, want the stale balance with a lag of 3", a.header, a.text)
	}
	// The read model has reached the first token, so the response is not stale.
	a = w.send(t, http.MethodGet, cashPath, "", tokenHeader(first), "Prefer: handling=lenient")
	if a.expect(t, http.StatusOK, map[string]any{"stale": nil}); a.header.Get("Preference-Applied") != "" {
		t.Errorf("got headers %v, want no Preference-Applied", a.header)
	}
	// A read waits for all its tokens.
	w.send(t, http.MethodGet, cashPath+"?wait=0", "", tokenHeader(second), tokenHeader(first)).expect(t, http.StatusServiceUnavailable, nil)
	w.catchUp(t, second.header.Get(api.TokenHeader))
	w.send(t, http.MethodGet, cashPath, "", tokenHeader(second), tokenHeader(first)).expect(t, http.StatusOK, nil)
}

// The default wait is two seconds. The wait parameter overrides the Prefer header.
func TestReadWaitDuration(t *testing.T) {
	exampletest.Long(t)
	t.Parallel()
	w := newFixture(t)
	posted := w.post(t, lunch)
	cases := []struct {
		query, prefer string
		wait          time.Duration
		applied       string
	}{
		{"", "wait=1", time.Second, "wait=1"},
		{"?wait=100ms", "wait=20", 100 * time.Millisecond, ""},
		{"?wait=0", "", 50 * time.Millisecond, ""},
		{"", "wait=x", 2 * time.Second, ""},
		{"", "wait=-1", 2 * time.Second, ""},
		{"", "", 2 * time.Second, ""},
	}
	for _, c := range cases {
		a := w.getInFakeTime(t, cashPath+c.query, tokenHeader(posted), "Prefer: "+c.prefer)
		a.expect(t, http.StatusServiceUnavailable, nil)
		if a.took != c.wait || a.header.Get("Preference-Applied") != c.applied {
			t.Errorf("%q, %q: answered after %s with %v", c.query, c.prefer, a.took, a.header)
		}
	}
	for _, wait := range []string{"31", "-1", "-1s", "31s", "soon", "", "1e3", "99999999999999999999"} {
		w.send(t, http.MethodGet, cashPath+"?wait="+wait, "", tokenHeader(posted)).expect(t, http.StatusBadRequest, map[string]any{"field": "wait", "remedy": "wait=2"})
	}
}

func TestReadRejectsInvalidTokens(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	token, err := eventstore.ParseToken(w.post(t, lunch).header.Get(api.TokenHeader))
	if err != nil {
		t.Fatal(err)
	}
	mark := token.Marks()[0]
	beyond := eventstore.Mark{Partition: mark.Partition, Position: eventstore.PositionAt(1 << 40)}
	nowhere := eventstore.Mark{Partition: w.store.Partitions(), Position: mark.Position}
	for name, c := range map[string]struct {
		token  string
		status int
		want   map[string]any
	}{
		"malformed":      {"hello", 400, map[string]any{"field": api.TokenHeader, "value": "hello"}},
		"cut off":        {token.String()[:20], 400, nil},
		"long":           {strings.Repeat("A", 10_000), 400, nil},
		"bad partition":  {eventstore.MakeToken(token.Epoch(), nowhere).String(), 400, nil},
		"other epoch":    {eventstore.MakeToken(uuid.New(), mark).String(), 410, map[string]any{"remedy": "drop the token"}},
		"beyond the log": {eventstore.MakeToken(token.Epoch(), beyond).String(), 409, map[string]any{"detail": "beyond the log", "remedy": "discard the token"}},
	} {
		a := w.send(t, http.MethodGet, patientPath, "", api.TokenHeader+": "+c.token, "Prefer: handling=lenient")
		if a.expect(t, c.status, c.want); a.took >= maxWait {
			t.Errorf("%s: response took %s, want no wait", name, a.took)
		}
	}
	w.send(t, http.MethodGet, cashPath, "", api.TokenHeader+": ").expect(t, http.StatusOK, nil) // an empty token is ignored
}

// A read fails at once if the projection is stopped or paused. The response omits the reason, which may quote posted
// data.
func TestStoppedReadModel(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	posted := w.post(t, lunch)
	for _, state := range []string{"stopped", "paused"} {
		_, err := w.pool.Exec(t.Context(), "UPDATE daybook.consumers SET state = $1, reason = 'Lunch is bad' WHERE consumer = 'balances'", state)
		if err != nil {
			t.Fatal(err)
		}
		a := w.send(t, http.MethodGet, patientPath, "", tokenHeader(posted))
		a.expect(t, http.StatusServiceUnavailable, map[string]any{"type": "stopped", "state": state, "remedy": "is stored"})
		if a.took >= maxWait || a.header.Get("Retry-After") == "" || a.body["since"] == nil || strings.Contains(a.text, "Lunch") {
			t.Errorf("after %s: got %v %s, want a prompt response with Retry-After and without the reason", a.took, a.header, a.text)
		}
	}
	w.send(t, http.MethodGet, cashPath, "").expect(t, http.StatusOK, nil)
}

// A read does not report balances as current while a key is parked. The response omits the key, which may name another
// caller's account.
func TestReadWithParkedKey(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	posted := w.post(t, lunch)
	w.catchUp(t, posted.header.Get(api.TokenHeader))
	token, err := eventstore.ParseToken(posted.header.Get(api.TokenHeader))
	if err != nil {
		t.Fatal(err)
	}
	mark := token.Marks()[0]
	// The parked key must not parse as a stream ID, or the read would ignore it as unrelated to the token.
	_, err = w.pool.Exec(t.Context(), `INSERT INTO daybook.parked (consumer, version, sequence, partition, state, first_position, last_position)
		SELECT consumer, version, 'of Zebulon', $1, 'parked', $2, $2 FROM daybook.consumers WHERE consumer = 'balances'`, mark.Partition, mark.Position.Ordinal())
	if err != nil {
		t.Fatal(err)
	}
	a := w.send(t, http.MethodGet, patientPath, "", tokenHeader(posted))
	a.expect(t, http.StatusServiceUnavailable, map[string]any{"type": "set-aside", "remedy": "is stored"})
	if a.took >= maxWait || a.header.Get("Retry-After") != "60" || a.body["since"] == nil || strings.Contains(a.text, "Zebulon") {
		t.Errorf("after %s: got %v %s, want a prompt response with Retry-After and without the key", a.took, a.header, a.text)
	}
	a = w.send(t, http.MethodGet, cashPath, "", tokenHeader(posted), "Prefer: handling=lenient")
	if a.expect(t, http.StatusOK, nil); !strings.Contains(a.text, `"-4.00"`) || !strings.Contains(a.text, `"stale":{"want":"`+mark.Position.String()) ||
		a.header.Get("Preference-Applied") != "handling=lenient" || a.header.Get(api.LagHeader) != "" {
		t.Errorf("lenient read: got %v %s, want the stale balance without a lag header", a.header, a.text)
	}
	w.send(t, http.MethodGet, cashPath, "").expect(t, http.StatusOK, map[string]any{"stale": nil})
}

func TestReadSeesEachPost(t *testing.T) {
	exampletest.Long(t)
	t.Parallel()
	w := newFixture(t)
	for i := range 3 {
		posted := w.post(t, strings.Replace(lunch, "k1", fmt.Sprint("k", i), 1))
		w.catchUp(t, posted.header.Get(api.TokenHeader))
		if a := w.send(t, http.MethodGet, cashPath, "", tokenHeader(posted)); !strings.Contains(a.text, fmt.Sprintf(`"-%d.00"`, 4*(i+1))) {
			t.Errorf("after post %d: balance %s does not include the post", i, a.text)
		}
	}
}
