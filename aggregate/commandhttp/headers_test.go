package commandhttp

import (
	"errors"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook/eventstore"
)

func header(name string, values ...string) http.Header {
	h := http.Header{}
	for _, v := range values {
		h.Add(name, v)
	}
	return h
}

func TestEntityTags(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		values []string
		any    bool
		tags   []entityTag
		bad    bool
	}{
		{values: nil},
		{values: []string{"*"}, any: true},
		{values: []string{" * "}, any: true},
		{values: []string{`"v7"`}, tags: []entityTag{{false, `"v7"`}}},
		{values: []string{`W/"v7"`}, tags: []entityTag{{true, `"v7"`}}},
		{values: []string{`"v7" , W/"a,b",`, ` ,""`}, tags: []entityTag{{false, `"v7"`}, {true, `"a,b"`}, {false, `""`}}},
		{values: []string{"\"caf\xe9\""}, tags: []entityTag{{false, "\"caf\xe9\""}}},
		{values: []string{""}, bad: true},
		{values: []string{","}, bad: true},
		{values: []string{"v7"}, bad: true},
		{values: []string{`"v7`}, bad: true},
		{values: []string{`"v7" "v8"`}, bad: true},
		{values: []string{`w/"v7"`}, bad: true},
		{values: []string{`W/v7`}, bad: true},
		{values: []string{`"a b"`}, bad: true},
		{values: []string{`*, "v7"`}, bad: true},
		{values: []string{`"v7"`, `*`}, bad: true},
		{values: []string{"*", "*"}, bad: true},
		{values: []string{strings.Repeat(`"a",`, maxTags+1)}, bad: true},
	} {
		got, err := parseTags(header("If-Match", c.values...), "If-Match")
		var p *Problem
		if c.bad != errors.As(err, &p) || got.any != c.any || !slices.Equal(got.tags, c.tags) || got.present != (c.values != nil && !c.bad) {
			t.Errorf("got %+v, %v, want %+v", got, err, c)
		}
	}
}

// The cases follow the table in RFC 9110, section 8.8.3.2, and add a resource that does not exist.
func TestEntityTagComparison(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		value, current string
		strong, weak   bool
	}{
		{`W/"1"`, `"1"`, false, true},
		{`W/"2"`, `"1"`, false, false},
		{`"1"`, `"1"`, true, true},
		{`"2", "1"`, `"1"`, true, true},
		{`*`, `"1"`, true, true},
		{`*`, ``, false, false},
		{`"1"`, ``, false, false},
	} {
		l, err := parseTags(header("If-Match", c.value), "If-Match")
		if err != nil || l.matches(c.current, false) != c.strong || l.matches(c.current, true) != c.weak {
			t.Errorf("comparing %s with %s: want strong match %t and weak match %t (error: %v)", c.value, c.current, c.strong, c.weak, err)
		}
	}
}

func TestParseExpectedVersions(t *testing.T) {
	t.Parallel()
	never := eventstore.Exactly(impossibleVersion)
	for _, c := range []struct {
		match, none string
		rule        Precondition
		want        expectedVersions
		kind        string
	}{
		{rule: Optional},
		{rule: Unversioned},
		{rule: Required, kind: kindPreconditionRequired},
		{match: `"v7"`, rule: Required, want: expectedVersions{eventstore.Exactly(7)}},
		{match: `"v7"`, rule: Unversioned, kind: kindPrecondition},
		{none: `*`, rule: Unversioned, kind: kindPrecondition},
		{match: `*`, rule: Optional, want: expectedVersions{eventstore.StreamExists}},
		{none: `*`, rule: Required, want: expectedVersions{eventstore.NoStream}},
		{none: `"v7"`, rule: Optional, kind: kindSyntax},
		{match: `"v7"`, none: `*`, rule: Optional, want: expectedVersions{never}},
		{match: `W/"v7"`, rule: Optional, want: expectedVersions{eventstore.Exactly(7)}},
		{match: `"v07", "x", "v0", "v-1", "v+1", "v99999999999999999999", "b7"`, rule: Optional, want: expectedVersions{never}},
		{match: `"v3", W/"v4", "v5"`, rule: Optional, want: expectedVersions{eventstore.Exactly(3), eventstore.Exactly(4), eventstore.Exactly(5)}},
		{match: `"`, rule: Optional, kind: kindSyntax},
		{none: `"`, rule: Optional, kind: kindSyntax},
	} {
		h := http.Header{}
		if c.match != "" {
			h.Set("If-Match", c.match)
		}
		if c.none != "" {
			h.Set("If-None-Match", c.none)
		}
		got, err := parseExpectedVersions(h, c.rule)
		var p *Problem
		if errors.As(err, &p); !slices.Equal(got, c.want) || (p != nil) != (c.kind != "") || p != nil && p.Kind != c.kind {
			t.Errorf("case %+v: got %v, %v", c, got, err)
		}
	}
}

func TestPreferences(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		values []string
		want   preferences
	}{
		{nil, preferences{}},
		{[]string{"respond-async"}, preferences{respondAsync: true}},
		{[]string{"Respond-Async, Wait=10"}, preferences{respondAsync: true, wait: 10 * time.Second, hasWait: true}},
		{[]string{`respond-async; a="x,y;\"z" ;; b , wait = "3"`}, preferences{respondAsync: true, wait: 3 * time.Second, hasWait: true}},
		{[]string{"wait=1", "wait=2, handling=LENIENT; x=1"}, preferences{wait: time.Second, hasWait: true, lenient: true}},
		{[]string{`respond-async=""`}, preferences{respondAsync: true}},
		{[]string{"respond-async=no, handling=strict"}, preferences{}},
		{[]string{"wait=-1, wait=5"}, preferences{}}, // the first occurrence wins, even if it is invalid
		{[]string{"wait=1s"}, preferences{}},
		{[]string{"wait=99999999999"}, preferences{}},
		{[]string{`foo="a, wait=7`}, preferences{}},
		{[]string{`@ "x,y", wait=7`}, preferences{wait: 7 * time.Second, hasWait: true}},
		{[]string{",,, ;;, =3, respond-async"}, preferences{respondAsync: true}},
	} {
		if got := parsePreferences(header("Prefer", c.values...)); got != c.want {
			t.Errorf("%q: got %+v, want %+v", c.values, got, c.want)
		}
	}
}

func TestParseKey(t *testing.T) {
	t.Parallel()
	long := strings.Repeat("k", maxKeyLength)
	for _, c := range []struct {
		values []string
		want   string
		bad    bool
	}{
		{nil, "", false},
		{[]string{`"8e03978e-40d5-43dd-bc93-6894a57f9324"`}, "8e03978e-40d5-43dd-bc93-6894a57f9324", false},
		{[]string{`8e03978e-40d5-43dd-bc93-6894a57f9324`}, "8e03978e-40d5-43dd-bc93-6894a57f9324", false},
		{[]string{`  "a b" `}, "a b", false},
		{[]string{`"a\"b\\c"`}, `a"b\c`, false},
		{[]string{`"a";p=1`}, "a", false},
		{[]string{`"` + long + `"`}, long, false},
		{[]string{`a:b/c=d@e`}, "a:b/c=d@e", false},
		{[]string{`"` + long + `k"`}, "", true},
		{[]string{``}, "", true},
		{[]string{`""`}, "", true},
		{[]string{`"a`}, "", true},
		{[]string{`"a\b"`}, "", true},
		{[]string{`"a\`}, "", true},
		{[]string{"\"caf\xc3\xa9\""}, "", true},
		{[]string{"\"a\tb\""}, "", true},
		{[]string{`"a" "b"`}, "", true},
		{[]string{`a b`}, "", true},
		{[]string{`a,b`}, "", true},
		{[]string{`a`, `b`}, "", true},
		{[]string{`a`, `a`}, "", true},
	} {
		got, err := parseKey(header(KeyHeader, c.values...))
		if got != c.want || (err != nil) != c.bad {
			t.Errorf("%q: got %q, %v, want %q, error %t", c.values, got, err, c.want, c.bad)
		}
	}
}

func TestAccept(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		value, want string
		ok          bool
	}{
		{"", "", true},
		{"*/*", "", true},
		{"application/json", "", true},
		{"text/event-stream", eventStreamType, true},
		{"text/event-stream, application/json;q=0.9", eventStreamType, true},
		{"application/json, text/event-stream;q=0.5", "", true},
		{"text/event-stream;q=0, */*", "", true},
		{"text/*, application/json;q=0.1", eventStreamType, true},
		{"text/html", "", false},
		{"application/json;q=0", "", false},
	} {
		h := http.Header{}
		if c.value != "" {
			h.Set("Accept", c.value)
		}
		if got, ok := negotiate(h); got != c.want || ok != c.ok {
			t.Errorf("%q: got %q, %t, want %q, %t", c.value, got, ok, c.want, c.ok)
		}
	}
}

// The problem for a malformed key says what is wrong with the key.
func TestKeyProblems(t *testing.T) {
	t.Parallel()
	for value, want := range map[string]string{
		"lunch 31":               "the key must be quoted, because it has spaces or special characters",
		"(lunch)":                "the key must be quoted, because it has spaces or special characters",
		`"lunch`:                 "the key is not a quoted string of printable ASCII characters",
		"é":                      "the key is not a quoted string of printable ASCII characters",
		"a\tb":                   "the key is not a quoted string of printable ASCII characters",
		strings.Repeat("k", 256): "the key has more than 255 characters; shorten it, for example to a UUID",
	} {
		_, err := parseKey(header(KeyHeader, value))
		var p *Problem
		if !errors.As(err, &p) || p.Field != KeyHeader || !strings.HasPrefix(p.Detail+"; "+p.Remedy, want) {
			t.Errorf("%q: got %+v, want %q", value, err, want)
		}
	}
}

// Shorten leaves quotes and backslashes alone, so that only the JSON encoder escapes them.
func TestShorten(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		`W/"v1"`: `W/"v1"`, "a\tb\nc\x00d\x7fe": `a\tb\nc\x00d\x7fe`, "\xff\u2028é": `\xff\u2028é`, `a\b`: `a\b`, "": "",
		strings.Repeat("é", 40): strings.Repeat("é", 30) + "…", "a" + strings.Repeat("é", 30): "a" + strings.Repeat("é", 29) + "…",
	} {
		if got := Shorten(text); got != want {
			t.Errorf("Shorten(%q) = %q, want %q", text, got, want)
		}
	}
}

// FuzzHeaders looks for header values that cause a panic or do not survive a round trip.
func FuzzHeaders(f *testing.F) {
	for _, seed := range []string{`"v7", W/"v8"`, "*", `respond-async; a="b", wait=3`, `"a\"b";x=1`, "text/event-stream;q=0.3", `"`, "\\", ",;="} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if l, err := parseTags(header("If-Match", text), "If-Match"); err == nil && !l.any {
			again := make([]string, len(l.tags))
			for i, tag := range l.tags {
				again[i] = tag.text
				if tag.weak {
					again[i] = "W/" + tag.text
				}
				if v, ok := tag.version(); ok && ETag(v) != tag.text {
					t.Errorf("tag %q parsed as version %d, which has another ETag", tag.text, v)
				}
			}
			if second, err := parseTags(header("If-Match", again...), "If-Match"); err != nil || !slices.Equal(second.tags, l.tags) {
				t.Errorf("%q: got tags %v, but %v, %v after a round trip", text, l.tags, second.tags, err)
			}
		}
		key, err := parseKey(header(KeyHeader, text))
		if err == nil {
			quoted := `"` + strings.NewReplacer(`\`, `\\`, `"`, `\"`).Replace(key) + `"`
			if again, err := parseKey(header(KeyHeader, quoted)); err != nil || again != key {
				t.Errorf("%q: got key %q, but %q, %v after a round trip", text, key, again, err)
			}
			claim := eventstore.Claim{Key: key}
			if err := claim.Validate(); err != nil {
				t.Errorf("%q: the store rejects the key: %v", text, err)
			}
		}
		p := parsePreferences(header("Prefer", text))
		if p.wait < 0 || p.hasWait && p.wait > 1<<31*time.Second {
			t.Errorf("%q: wait %v is out of range", text, p.wait)
		}
		negotiate(header("Accept", text))
		if shown := Shorten(text); len(shown) > 4*60+len("…") || strings.ContainsAny(shown, "\n\r\x00") {
			t.Errorf("Shorten(%q) = %q, which is too long or has control characters", text, shown)
		}
		_, _ = parseExpectedVersions(header("If-None-Match", text), Optional)
		_, _ = Tokens{}.parse(header(TokenHeader, text), true, 2)
	})
}
