package projection

import (
	"database/sql"
	"encoding/json"
	"math"
	"math/big"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

type listedPart struct {
	SKU   string
	Count int `json:",omitempty"`
}

// manyLists has a list of each kind of element, and columns that are no lists.
type manyLists struct {
	Tags      []string
	Sizes     []int16
	Serials   []uint64
	Ratios    []float32
	Flags     []bool
	Owners    []uuid.UUID
	Hosts     []netip.Addr
	Times     []time.Time
	Amounts   []*big.Int
	Notes     []*string
	Nullables []sql.NullString
	Parts     []listedPart
	Grid      [][]int
	Blobs     [][]byte
	Pair      [2]int
	Maybe     *[]string

	Title string
	Bytes []byte
	Raw   json.RawMessage `db:",jsonb"`
	Set   map[string]bool
}

func listsView(rows map[string]manyLists, indexes ...string) View[string, manyLists] {
	v := View[string, manyLists]{Name: "lists", Version: 1, Events: testEvents, Folds: []Fold[string, manyLists]{
		On(ByStream, func(_ manyLists, e Event[other]) manyLists { return rows[e.Payload.Text] }),
	}}
	for _, name := range indexes {
		v.Indexes = append(v.Indexes, []string{name})
	}
	return v
}

func TestContainsComparesWholeElements(t *testing.T) {
	t.Parallel()
	noon := time.Date(2026, 3, 2, 12, 0, 0, 0, time.UTC)
	odd, long := `"<é>\' %`, strings.Repeat("long ", 2000)
	rows := map[string]manyLists{
		"a": {
			Tags: []string{"red", odd, long}, Sizes: []int16{1, 12}, Serials: []uint64{math.MaxUint64}, Ratios: []float32{0.1}, Flags: []bool{true},
			Owners: []uuid.UUID{uuid.Max}, Hosts: []netip.Addr{netip.IPv6Loopback()}, Times: []time.Time{noon.In(time.FixedZone("", 7200))},
			Amounts: []*big.Int{big.NewInt(7), nil}, Notes: []*string{nil}, Nullables: []sql.NullString{{String: "x", Valid: true}},
			Parts: []listedPart{{"bolt", 2}}, Grid: [][]int{{1, 2}}, Blobs: [][]byte{{1, 2}}, Pair: [2]int{3, 4}, Maybe: &[]string{"red"},
		},
		"b": {
			Tags: []string{"reddish", "", ""}, Sizes: []int16{12}, Serials: []uint64{math.MaxUint64 - 1}, Flags: []bool{false},
			Times: []time.Time{noon.Add(time.Hour)}, Notes: []*string{new("null")}, Nullables: []sql.NullString{{}},
			Parts: []listedPart{{SKU: "bolt"}}, Grid: [][]int{{1}, {}},
		},
		"empty": {Tags: []string{}},
	}
	plain := listsView(rows)
	indexed := listsView(rows, strings.Fields("tags[] sizes[] serials[] ratios[] flags[] owners[] hosts[] notes[] nullables[] parts[] grid[] blobs[] pair[] maybe[]")...)
	indexed.Inline, plain.Inline = true, true
	w := newFixture(t, indexed).withInline(indexed)
	for key := range rows {
		w.append(key, other{Text: key})
	}
	for _, c := range []struct {
		column string
		value  any
		want   string
	}{
		{"tags", "red", "a"}, {"tags", "Red", ""}, {"tags", "", "b"}, {"tags", odd, "a"}, {"tags", long, "a"},
		{"sizes", 12, "a b"}, {"sizes", 1.0, "a"}, {"sizes", 2, ""}, {"serials", uint64(math.MaxUint64), "a"},
		{"ratios", 0.1, "a"}, {"flags", false, "b"}, {"owners", uuid.Max, "a"}, {"owners", strings.ToUpper(uuid.Max.String()), "a"},
		{"hosts", "0::1", "a"}, {"times", noon, "a"}, {"amounts", 7, "a"}, {"amounts", big.NewInt(8), ""}, {"amounts", nil, "a"},
		{"notes", nil, "a"}, {"notes", "null", "b"}, {"nullables", "x", "a"}, {"nullables", nil, "b"},
		{"parts", listedPart{SKU: "bolt"}, "b"}, {"parts", &listedPart{"bolt", 2}, "a"},
		{"grid", []int{1}, "b"}, {"grid", []int{2, 1}, ""}, {"grid", []int{}, "b"}, {"blobs", []byte{1, 2}, "a"},
		{"pair", 4, "a"}, {"maybe", "red", "a"},
	} {
		for _, v := range []View[string, manyLists]{plain, indexed} {
			q := Query{Where: map[string]any{c.column: Contains(c.value)}, Limit: 1}
			if got := strings.Join(searchKeys(t, w.pool, v, q), " "); got != c.want {
				t.Errorf("%s contains %.40v, with %d indexes: got %q, want %q", c.column, c.value, len(v.Indexes), got, c.want)
			}
		}
	}
}

func TestContainsRefusesWhatCannotMatch(t *testing.T) {
	for _, c := range []struct {
		column string
		value  any
		want   string
	}{
		{"title", "a", "not stored as a list"}, {"bytes", 1, "not stored as a list"}, {"raw", 1, "not stored as a list"}, {"set", "a", "not stored as a list"},
		{"tags", 1, "pass one valid string"}, {"tags", nil, "got nil"}, {"tags", []string{"a"}, "got []string"}, {"tags", In("a"), "pass one valid string"},
		{"tags", "a\x00", "zero byte"}, {"tags", "\xff", "UTF-8"}, {"sizes", 1 << 16, "does not fit"}, {"ratios", math.NaN(), "NaN"},
		{"owners", "nobody", "invalid UUID"}, {"tags", strings.Repeat("x", 256<<10), "more than 262144 bytes"},
		{"grid", make([]int, 200_000), "more than 262144 bytes"},
	} {
		_, err := listsView(nil).Find(t.Context(), noDatabase{}, Query{Where: map[string]any{c.column: Contains(c.value)}})
		if e := mustBe[*eventstore.InvalidError](t, err); e.Value != c.column || !strings.Contains(e.Error(), c.want) {
			t.Errorf("%s: got %v, want an error that names the column and contains %q", c.column, err, c.want)
		}
	}
	for name, want := range map[string]string{"title[]": "not stored as a list", "times[]": "stored differently", "labels[]": "not a column"} {
		if _, err := listsView(nil, name).define(); err == nil || !strings.Contains(err.Error(), "Indexes[0]") || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want an error that names the entry and contains %q", name, err, want)
		}
	}
}

func TestContainsRefusesADeepElement(t *testing.T) {
	type row struct{ Parts []json.RawMessage }
	v := successor(1, func(int64) row { return row{} })
	deep := json.RawMessage(strings.Repeat("[", 5000) + strings.Repeat("]", 5000))
	for _, condition := range []any{Contains(deep), []json.RawMessage{deep}} {
		_, err := v.Find(t.Context(), noDatabase{}, Query{Where: map[string]any{"parts": condition}})
		if e := mustBe[*eventstore.InvalidError](t, err); !strings.Contains(e.Error(), "more than 1000 levels deep") {
			t.Errorf("got %v, want an error about the depth", err)
		}
	}
}

// taggedBooks returns a view whose tags are frequent, rare, or only at the ends of the order.
func taggedBooks(t *testing.T, rows int) (*fixture, View[string, searchedBook]) {
	v := searchedBooks()
	v.Search = []string{"title"}
	v.Indexes = [][]string{{"tags[]", "author"}, {"tags[]"}}
	w := newFixture(t, v)
	w.exec("ALTER TABLE readmodels.books_v1 SET (autovacuum_enabled = off)")
	w.exec(fillTagsSQL, 1, rows)
	return w, v
}

const fillTagsSQL = `
INSERT INTO readmodels.books_v1 (key, title, author, tags, note, pages)
SELECT lpad(g::text, 7, '0'), CASE WHEN g % 2 = 0 THEN 'even' ELSE 'odd' END, nullif(g % 7, 0),
       to_jsonb(array_remove(ARRAY['every', CASE WHEN g % 10 = 0 THEN 'some' END, CASE WHEN g IN (700, 1300, 1900) THEN 'rare' END,
                                   CASE WHEN g < 5 OR g BETWEEN 1990 AND 2000 THEN 'ends' END], NULL)), '{}', g % 3
  FROM generate_series($1::int, $2::int) g`

func TestContainsPagesMatchSQL(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w, v := taggedBooks(t, 2000)
	cfg := w.pool.Config()
	cfg.ConnConfig.DefaultQueryExecMode = pgx.QueryExecModeSimpleProtocol
	simple := livetest.Connect(t, cfg)
	for clauses, q := range map[string]Query{
		"ORDER BY key":                       {Where: map[string]any{}},
		"ORDER BY author DESC, key DESC":     {Where: map[string]any{}, OrderBy: []string{"-author"}},
		"ORDER BY pages, key":                {Where: map[string]any{}, OrderBy: []string{"pages"}},
		"AND author = '1' ORDER BY key":      {Where: map[string]any{"author": "1"}},
		"AND pages < 2 ORDER BY author, key": {Where: map[string]any{"pages": In(0, 1)}, OrderBy: []string{"author"}},
		"AND title = 'even' ORDER BY key":    {Where: map[string]any{}, Search: "ev"},
	} {
		for tag, limit := range map[string]int{"every": 700, "some": 19, "rare": 1, "ends": 5, "none": 5} {
			q.Where["tags"], q.Limit = Contains(tag), limit
			want := livetest.QueryColumn[string](t, w.pool, "SELECT key FROM readmodels.books WHERE tags ? $1 "+clauses, tag)
			for _, db := range []Querier{w.pool, simple} {
				if got := searchKeys(t, db, v, q); !slices.Equal(got, want) {
					t.Errorf("%s %s: got %q, want %q", tag, clauses, got, want)
				}
			}
		}
	}
}

// The generic plans are made while the table is empty, and again when it has statistics.
func TestContainsPageReadsFewRows(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w, v := taggedBooks(t, 0)
	tx, err := w.pool.Begin(t.Context())
	livetest.Check(t, err)
	defer tx.Rollback(t.Context())
	livetest.Exec(t, tx, "SET LOCAL plan_cache_mode = force_generic_plan")
	const readSQL = "SELECT sum(pg_stat_get_xact_tuples_returned(oid))::int FROM pg_class WHERE relnamespace = 'readmodels'::regnamespace"
	for _, change := range []string{"SELECT", strings.NewReplacer("$1", "1", "$2", "20000").Replace(fillTagsSQL), "ANALYZE readmodels.books_v1"} {
		livetest.Exec(t, tx, change)
		for _, order := range [][]string{nil, {"author"}} {
			for _, tag := range []string{"every", "some", "rare", "none"} {
				q := Query{Where: map[string]any{"tags": Contains(tag)}, OrderBy: order, Limit: 2}
				for n := range 3 {
					before := livetest.QueryValue[int](t, tx, readSQL)
					page, err := v.Find(t.Context(), tx, q)
					livetest.Check(t, err)
					if read := livetest.QueryValue[int](t, tx, readSQL) - before; read > 1500 {
						t.Errorf("after %.7s, read %d of %q by %q reads %d rows", strings.TrimSpace(change), n+1, tag, order, read)
					}
					if strings.HasPrefix(change, "ANALYZE") { // a later page is planned from the statistics
						q.After = page.Next
					}
				}
			}
		}
	}
}
