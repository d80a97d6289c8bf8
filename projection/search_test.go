package projection

import (
	"crypto/rand"
	"crypto/sha256"
	"database/sql"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/projection/mapping"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

type penName string

type searchedBook struct {
	Title  string
	Author *penName
	Tags   []string
	Note   sql.NullString
	Pages  int64
}

func searchedBooks() View[string, searchedBook] {
	return View[string, searchedBook]{
		Name: "books", Version: 1, Events: testEvents, Search: []string{"key", "title", "author", "tags", "note"},
		Folds: []Fold[string, searchedBook]{
			On(ByStream, func(_ searchedBook, e Event[other]) searchedBook {
				return searchedBook{Title: e.Payload.Text, Pages: 10}
			}),
			On(ByStream, func(b searchedBook, e Event[listed]) searchedBook {
				b.Author = new(penName(e.Payload.Keys[0]))
				b.Note = sql.NullString{String: e.Payload.Keys[1], Valid: true}
				b.Tags = e.Payload.Keys[2:]
				return b
			}),
		},
	}
}

// searchKeys returns the keys of all pages of q, and compares their number with Count.
func searchKeys[S any](t *testing.T, db Querier, v View[string, S], q Query, opts ...ReadOption) (keys []string) {
	t.Helper()
	total, err := v.Count(t.Context(), db, q, opts...)
	livetest.Check(t, err)
	for more := true; more && len(keys) <= int(total); more = q.After != "" {
		page, err := v.Find(t.Context(), db, q, opts...)
		livetest.Check(t, err)
		for _, row := range page.Rows {
			keys = append(keys, row.Key)
		}
		q.After = page.Next
	}
	if len(keys) != int(total) {
		t.Errorf("%.40q: %d rows, but a count of %d", q.Search, len(keys), total)
	}
	return keys
}

func TestSearchFindsWhatUsersType(t *testing.T) {
	t.Parallel()
	v := searchedBooks()
	w := newFixture(t, v)
	for key, title := range map[string]string{
		"k1": "The Café of O’Brien, Straße in Łódź",
		"k2": "ada.king@example.org sent <b>foo_bar.PNG</b> 1e5 3.14",
		"k3": "İSTANBUL Iğdır ΟΔΌΣ ՀԱՅԱՍՏԱՆ Ёлка ҚАЗАҚ Nguye\u0302\u0303n",
		"k4": "東京都、大阪 한국어 ＡＢＣ party🎉time ❤️ مُحَمَّد हिन्दी।भाषा",
		"k5": "[erased] and [erased]3w5e11264sgsf",
		"k6": "[erased]9z für " + strings.Repeat("𠀀", 3000) + " last",
	} {
		w.append(key, other{title})
	}
	token := w.append("k7", other{"Dune"}, listed{[]string{"Herbert", "signed", "space\nopera", `"quoted"\under`, "\x01worm"}})
	livetest.Check(t, w.runner(Config{}, v).catchUp(t.Context(), token))
	for want, texts := range map[string][]string{
		"k1":                   {"the", "CAFE", "cafe\u0301", "O'Brien", "brien caf", "strasse", "STRAẞE", "lodz", `!"cafe" & (of):* | \`, "k1"},
		"k2":                   {"ada.king@exa", "example", "png", "foo_bar.p", "1e", "1e5", "3.1", "14"},
		"k3":                   {"istanbul", "IGDIR", "οδος", "οδοσ", "հայ", "елк", "қаз", "Nguyễn"},
		"k4":                   {"東京", "京都", "大阪", "한국", "abc", "time", "🎉", "❤", "محمد", "भाषा"},
		"k6":                   {"last", strings.Repeat("𠀀", 250)},
		"k7":                   {"dune herb", "signed", "opera", "quoted under", "worm"},
		"":                     {"er", "[erased]", "3w", "9z", "afe", "都大", "cafe | dune", "null", "valid", "nopera", "party 🍕", `'`, `\`, "&|!:*", "%", "\u0301"},
		"k1 k2 k3 k4 k5 k6 k7": {"", " \t\u3000", "k"},
	} {
		for _, text := range texts {
			if got := strings.Join(searchKeys(t, w.pool, v, Query{Search: text, Limit: 3}), " "); got != want {
				t.Errorf("%.40q finds %q, want %q", text, got, want)
			}
		}
	}
	var pages int
	livetest.Check(t, v.Sum(t.Context(), w.pool, Query{Search: "o"}, "pages", &pages, AtLeast(token)))
	if pages != 30 {
		t.Errorf("the sum is %d, want 30", pages)
	}
	for _, text := range []string{"a\x00", "\xff", strings.Repeat("a ", 501), strings.Repeat("a", 501)} {
		_, err := v.Find(t.Context(), w.pool, Query{Search: text})
		if mustBe[*eventstore.InvalidError](t, err).Field != "Search" {
			t.Errorf("%.40q: %v", text, err)
		}
	}
	v.Search = nil
	_, err := v.Count(t.Context(), w.pool, Query{Search: "dune"})
	mustBe[*eventstore.InvalidError](t, err)
}

func TestSearchRefusesUnusableColumns(t *testing.T) {
	t.Parallel()
	for _, column := range []string{"Title", "pages", ""} {
		v := searchedBooks()
		v.Search = []string{column}
		if _, err := v.define(); err == nil || !strings.Contains(err.Error(), "Search") {
			t.Errorf("%q: got %v, want an error that names Search", column, err)
		}
	}
}

// Existing tables keep their expression. A different one may only add words, and the present one must keep working.
func TestSearchFormatIsPinned(t *testing.T) {
	t.Parallel()
	d, err := searchedBooks().define()
	livetest.Check(t, err)
	if !strings.HasSuffix(d.fingerprint, `, Search("author" "key" "note" "tags" "title")`) {
		t.Errorf("the fingerprint is %s", d.fingerprint)
	}
	if got := fmt.Sprintf("%x", sha256.Sum256([]byte(d.table.CreateSQL))); got != "5993aa85f3037de9315275de26946558551fd6c975c24c340c72c0acd20e6348" {
		t.Errorf("the table's definition has changed: its digest is %s", got)
	}
}

func TestSearchSplitsRowsAndQueriesAlike(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	d, err := searchedBooks().define()
	livetest.Check(t, err)
	// The locale C knows no letters outside ASCII, and Turkish has another lower case of I.
	admin := pgtest.Empty(t)
	cfg := admin.Config()
	cfg.ConnConfig.Database = "turkish_" + strings.ToLower(rand.Text())
	livetest.Exec(t, admin, "CREATE DATABASE "+cfg.ConnConfig.Database+" TEMPLATE template0 LOCALE 'C' LOCALE_PROVIDER icu ICU_LOCALE 'tr'")
	t.Cleanup(func() { livetest.Exec(t, admin, "DROP DATABASE "+cfg.ConnConfig.Database+" WITH (FORCE)") })
	pool := livetest.Connect(t, cfg)
	var texts []string
	for _, span := range [][2]rune{{1, 0x3400}, {0xa4d0, 0xa7f0}, {0xa7f2, 0xac40}, {0xf900, 0x105c0},
		{0x10c80, 0x10d00}, {0x118a0, 0x118e0}, {0x16e40, 0x16e80}, {0x1d400, 0x1d800}, {0x1e900, 0x1e960}, {0x1f000, 0x1f700}} {
		for r := span[0]; r < span[1]; r++ {
			texts = append(texts, "A"+string(r)+"z 1@b"+string(r)+"2")
		}
	}
	livetest.Exec(t, pool, "CREATE SCHEMA readmodels; "+d.table.CreateSQL)
	rows, _ := pool.Query(t.Context(), `
INSERT INTO readmodels.books_v1 (key, title, tags, note, pages) SELECT t, '', 'null', '{}', 0 FROM unnest($1::text[]) t
RETURNING key, tsvector_to_array(_search), tsvector_to_array(`+strings.ReplaceAll(releasedWordsSQL, "{text}", "key")+`)`, texts)
	var text string
	var all, stored, queries []string
	_, err = pgx.ForEachRow(rows, []any{&text, &all, &stored}, func() error {
		if words := mapping.Words(text); !slices.Equal(words, stored) {
			return fmt.Errorf("%+q has the words %+q in a query and %+q in a row", text, words, stored)
		}
		if slices.ContainsFunc(stored, func(word string) bool { return !slices.Contains(all, word) }) {
			return fmt.Errorf("%+q has the words %+q, which lack one of %+q", text, all, stored)
		}
		count, err := mapping.NewCount(d.table, mapping.Query{Search: text})
		if err == nil {
			queries = append(queries, count.Args[0].(string))
		}
		return err
	})
	livetest.Check(t, err)
	const missedSQL = "SELECT key FROM unnest($1::text[], $2::text[]) u(key, query) JOIN readmodels.books_v1 USING (key) WHERE NOT _search @@ query::tsquery"
	if missed := livetest.QueryColumn[string](t, pool, missedSQL, texts, queries); len(missed) > 0 {
		t.Errorf("%+q do not find themselves", missed)
	}
}

func TestSearchCoversLongRowsOrFails(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	distinct := func(from, to int) string {
		var text strings.Builder
		for i := from; i < to; i++ {
			fmt.Fprintf(&text, "%0100d ", i)
		}
		return text.String()
	}
	v := searchedBooks()
	w := newFixture(t, v)
	w.start(w.runner(Config{Attempts: 1}, v)) // on a slow machine, a retry could outlast the shutdown
	token := w.append("k", other{distinct(0, 6000)}, listed{[]string{distinct(0, 100), "", distinct(5000, 10_000)}})
	if got := searchKeys(t, w.pool, v, Query{Search: distinct(9999, 10_000)}, AtLeast(token)); len(got) != 1 {
		t.Errorf("the last word finds %q", got)
	}
	token = w.append("k", listed{[]string{"x", "", distinct(5000, 10_000)}})
	_, err := v.Get(t.Context(), w.pool, "k", AtLeast(token))
	mustBe[*ParkedError](t, err)
	_, err = v.Replay(w.store.ReadAll(t.Context(), eventstore.Position{}, eventstore.Filter{}))
	if err == nil || !strings.Contains(err.Error(), "1000001 bytes, more than 1000000") {
		t.Errorf("got %v, want an error that names the limit", err)
	}
}

func TestChangingSearchNeedsAVersion(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for _, former := range [][]string{nil, {"author"}} {
		old := searchedBooks()
		old.Search = former
		w := newFixture(t, old)
		token := w.append("k", other{"Dune"})
		livetest.Check(t, w.runner(Config{}, old).catchUp(t.Context(), token))
		v := searchedBooks()
		mustBe[*ShapeError](t, Install(t.Context(), w.pool, v))
		v.Version = 2
		w.install(v)
		if got := searchKeys(t, w.pool, v, Query{}, AtLeast(token)); len(got) != 1 {
			t.Errorf("during the build, a query without text finds %q", got)
		}
		_, err := v.Find(t.Context(), w.pool, Query{Search: "dune"})
		mustBe[*RebuildingError](t, err)
		mustBe[*RebuildingError](t, v.Sum(t.Context(), w.pool, Query{Search: "dune"}, "pages", new(int)))
		w.start(w.runner(Config{}, v))
		if got := searchKeys(t, w.pool, v, Query{Search: "dune"}, AtLeast(token)); len(got) != 1 {
			t.Errorf("after the build, the search finds %q", got)
		}
		slices.Reverse(v.Search)
		v.Version = 3
		w.install(v)
		if got := searchKeys(t, w.pool, v, Query{Search: "dune"}); len(got) != 1 {
			t.Errorf("during a build with the same columns, the search finds %q", got)
		}
	}
}
