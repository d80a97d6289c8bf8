package projection

import (
	"crypto/rand"
	"fmt"
	"log/slog"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// unwarnedTitles returns a view of which this process has not warned yet, and a function that counts its warnings with a
// text. It replaces the default logger until the test ends.
func unwarnedTitles(t *testing.T) (v View[string, searchedBook], warnings func(text string) int) {
	var log livetest.LogBuffer
	previous := slog.Default()
	t.Cleanup(func() { slog.SetDefault(previous) })
	slog.SetDefault(log.Logger())
	v = searchedTitles("books_" + strings.ToLower(rand.Text()[:10]))
	return v, func(text string) (n int) {
		for line := range strings.Lines(log.String()) {
			if strings.Contains(line, v.Name) && strings.Contains(line, text) {
				n++
			}
		}
		return n
	}
}

func TestSearchWarnsOnceOfARowThatLosesAddedWords(t *testing.T) {
	testscale.Long(t)
	for name, c := range map[string]struct {
		text            string
		fits, overflows int // repetitions
	}{
		"English":  {"Women's boots are on sale in all shops now. ", 2500, 3600},
		"invoices": {"INV-2026-0202 ", 2000, 3500},
		"Chinese":  {"不锈钢保温杯，", 5000, 7100},
		"numbers":  {"123456789 ", 900, 2200},
	} {
		t.Run(name, func(t *testing.T) {
			v, warnings := unwarnedTitles(t)
			w := newFixture(t, v)
			for i, n := range []int{c.fits, c.overflows, c.overflows} {
				token := w.append(fmt.Sprint("k", i), other{"secret " + strings.Repeat(c.text, n)})
				livetest.Check(t, w.runner(Config{}, v).catchUp(t.Context(), token))
				cut := livetest.QueryValue[int](t, w.pool, "SELECT count(*)::int FROM readmodels."+v.Name+"_v1 WHERE NOT _search @@ '~'::tsquery")
				if got := warnings("shorten the searched text"); cut != i || got != min(i, 1) {
					t.Errorf("after %d repetitions, %d rows are cut with %d warnings, want %d and %d", n, cut, got, i, min(i, 1))
				}
			}
			if warnings("secret") > 0 {
				t.Error("the warning has text of the row")
			}
		})
	}
}

func TestSearchWarnsOnceOfTextWithTooManyTerms(t *testing.T) {
	v, warnings := unwarnedTitles(t)
	w := newFixture(t, v)
	identifiers := []string{"secret"}
	for n := range 100 {
		identifiers = append(identifiers, fmt.Sprintf("a-%d", 100+n))
	}
	w.setTitles(v.Name, strings.Join(identifiers, " "))
	for i, n := range []int{20, 90, 100} {
		found := searchKeys(t, w.pool, v, Query{Search: strings.Join(identifiers[:n], " ")})
		if got := warnings("pass shorter text"); len(found) != 1 || got != min(i, 1) {
			t.Errorf("%d identifiers find %d rows with %d warnings, want 1 and %d", n, len(found), got, min(i, 1))
		}
	}
	if warnings("secret") > 0 {
		t.Error("the warning has typed text")
	}
}
