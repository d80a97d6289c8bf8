package projection

import (
	"strings"
	"testing"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// markRun returns a letter with n of each of two marks.
func markRun(first, second string, n int) string {
	return "a" + strings.Repeat(first, n) + strings.Repeat(second, n)
}

func TestSearchRefusesOnlyMarksThatAreSlowToSort(t *testing.T) {
	t.Parallel()
	v := searchedBooks()
	v.Inline = true
	w := newFixture(t, v).withInline(v)
	slow := markRun("\u0301", "\u0323", 1000)
	short := markRun("\u0301", "\u0323", 100)
	for name, event := range map[string]any{
		"accents":                       other{slow},
		"alternating accents":           other{markRun("\u0301\u0323", "", 1000)},
		"Hebrew points":                 other{markRun("\u05b8", "\u05b0", 1000)},
		"Thai marks":                    other{markRun("\u0e48", "\u0e38", 1000)},
		"musical marks":                 other{markRun("\U0001d185", "\U0001d167", 1000)},
		"a vowel that has two marks":    other{markRun("\u0f73", "", 1000)},
		"a letter that becomes a mark":  other{markRun("\u0301", "\uff9e", 1000)},
		"marks of Unicode 16":           other{markRun("\U0001e5ee", "\U0001e5ef", 1000)},
		"many runs":                     other{strings.Repeat(short, 10)},
		"a pointer":                     listed{[]string{slow, ""}},
		"a NullString":                  listed{[]string{"", slow}},
		"a list":                        listed{[]string{"", "", "x", slow}},
		"runs in several parts of rows": listed{[]string{short, "", short, short}},
	} {
		_, err := w.store.Append(t.Context(), eventstore.To(stream("k"), eventstore.AnyVersion, encode(t, event)...))
		if err == nil || !strings.Contains(err.Error(), "keep at most 30 marks") {
			t.Errorf("%s: got %v, want a refusal with its remedy", name, err)
		}
	}
	for name, text := range map[string]string{
		"one run":      short,
		"sorted marks": markRun("\u0323", "\u0301", 1000),
		"the remedy":   strings.Repeat(markRun("\u0301", "\u0323", 15), 200),
	} {
		w.append("k", other{text})
		if got := searchKeys(t, w.pool, v, Query{Search: markRun("\u0301", "\u0323", 249)}); len(got) != 1 {
			t.Errorf("%s: the search finds %q", name, got)
		}
	}
}

func TestSlowMarksStopOnlyTheirRow(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	v := searchedBooks()
	w := newFixture(t, v)
	w.start(w.runner(Config{Attempts: 1}, v))
	token := w.append("slow", other{markRun("\u0301", "\u0323", 4000)})
	_, err := v.Get(t.Context(), w.pool, "slow", AtLeast(token))
	mustBe[*ParkedError](t, err)
	token = w.append("next", other{"Dune"})
	_, err = v.Get(t.Context(), w.pool, "next", AtLeast(token))
	livetest.Check(t, err)

	v.Version = 2
	w.install(v)
	if err := w.runner(Config{Attempts: 1, OnFailure: Stop}, v).catchUp(t.Context(), token); err == nil || !strings.Contains(err.Error(), "combining marks") {
		t.Errorf("the build of a new version gives %v, want a refusal", err)
	}
	if _, err := v.Replay(w.store.ReadAll(t.Context(), eventstore.Position{}, eventstore.Filter{})); err == nil || !strings.Contains(err.Error(), "combining marks") {
		t.Errorf("Replay gives %v, want a refusal", err)
	}
}
