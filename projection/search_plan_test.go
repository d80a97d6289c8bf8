package projection

import (
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// fillBooksSQL adds the rows from $1 to $2. Their words are frequent, rare, or only at one end of the order.
const fillBooksSQL = `
INSERT INTO readmodels.books_v1 (key, title, author, tags, note, pages)
SELECT lpad(g::text, 7, '0'),
       concat_ws(' ', 'every', CASE WHEN g % 40 = 0 THEN 'some' END, CASE WHEN g IN (700, 1900) THEN 'rare' END,
                 CASE WHEN g < 5 OR g BETWEEN 1990 AND 2000 THEN 'ends' END),
       nullif(g % 7, 0), 'null', '{}', g % 3
  FROM generate_series($1::int, $2::int) g`

func TestSearchPagesMatchSQL(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	v := searchedBooks()
	v.Indexes = [][]string{{"author"}, {"pages", "-author"}}
	w := newFixture(t, v)
	w.exec(fillBooksSQL, 1, 2000)
	cfg := w.pool.Config()
	cfg.ConnConfig.DefaultQueryExecMode = pgx.QueryExecModeSimpleProtocol
	simple := livetest.Connect(t, cfg)
	for clauses, q := range map[string]Query{
		"ORDER BY key":                                {},
		"ORDER BY key DESC":                           {Descending: true},
		"ORDER BY author, key":                        {OrderBy: []string{"author"}},
		"ORDER BY title, key":                         {OrderBy: []string{"title"}},
		"ORDER BY pages, author DESC, key DESC":       {OrderBy: []string{"pages", "-author"}},
		"AND pages = 1 ORDER BY author, key":          {Where: map[string]any{"pages": 1}, OrderBy: []string{"author"}},
		"AND author IS NULL ORDER BY key":             {Where: map[string]any{"author": nil}},
		"AND key > '0001' AND pages < 2 ORDER BY key": {Where: map[string]any{"key": Range{Above: "0001"}, "pages": In(0, 1)}},
	} {
		for word, limit := range map[string]int{"every": 700, "some": 9, "rare": 1, "ends": 5} {
			q.Search = word
			q.Limit = limit
			want := livetest.QueryColumn[string](t, w.pool, "SELECT key FROM readmodels.books WHERE title ~ $1 "+clauses, word)
			for _, db := range []Querier{w.pool, simple} {
				if got := searchKeys(t, db, v, q); !slices.Equal(got, want) {
					t.Errorf("%s %s: got %q, want %q", word, clauses, got, want)
				}
			}
		}
	}
}

func TestSearchPageReadsFewRows(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	v := searchedBooks()
	v.Indexes = [][]string{{"author"}}
	w := newFixture(t, v)
	tx, err := w.pool.Begin(t.Context())
	livetest.Check(t, err)
	defer tx.Rollback(t.Context())
	const readSQL = `
SELECT sum(pg_stat_get_xact_tuples_returned(oid))::int FROM pg_class WHERE relnamespace = 'readmodels'::regnamespace`
	check := func(when string) {
		for _, order := range [][]string{nil, {"author"}} {
			for word, most := range map[string]int{"every": 50, "some": 600, "rare": 250, "none": 250} {
				q := Query{Search: word, OrderBy: order, Limit: 5}
				for range 3 { // enough for generic plans
					before := livetest.QueryValue[int](t, tx, readSQL)
					page, err := v.Find(t.Context(), tx, q)
					livetest.Check(t, err)
					if read := livetest.QueryValue[int](t, tx, readSQL) - before; read > most {
						t.Errorf("%s, %+v reads %d rows, want at most %d", when, q, read, most)
					}
					q.After = page.Next
				}
			}
		}
	}
	check("while the table is empty")
	livetest.Exec(t, tx, fillBooksSQL, 1, 30_000)
	check("without statistics")
	livetest.Exec(t, tx, "ANALYZE readmodels.books_v1")
	check("with statistics")
}

func TestSearchTakesOneRoundTrip(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	v := searchedBooks()
	v.Name = "trips" // another test may put the usual name in inaccessible
	w := newFixture(t, v)
	w.exec(strings.Replace(fillBooksSQL, "books", v.Name, 1), 1, 2000)
	pool := livetest.Connect(t, w.pool.Config())
	for text, matches := range map[string]int{"every": 2000, "rare": 2, "e ends": 15, "ra rx": 0} {
		q := Query{Search: text, Limit: 20}
		before := pool.Stat().AcquireCount()
		page, err := v.Find(t.Context(), pool, q)
		livetest.Check(t, err)
		count, err := v.Count(t.Context(), pool, q)
		livetest.Check(t, err)
		if len(page.Rows) != min(matches, q.Limit) || int(count) != matches {
			t.Errorf("%q has a page of %d rows and a count of %d, want %d matches", text, len(page.Rows), count, matches)
		}
		if trips := pool.Stat().AcquireCount() - before; trips != 2 {
			t.Errorf("the page and the count of %q take %d round trips, want 2", text, trips)
		}
	}
}
