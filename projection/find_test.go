package projection

import (
	"fmt"
	"math"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/govalues/decimal"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/projection/mapping"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

var awkwardTexts = []string{"", "a\tb\r\n\\.\n", `\N`, "ü'; --"}

// variedRows has a row per number, with ties, NULLs and extreme values in columns of every type.
func variedRows(name string) View[uint64, everything] {
	times := []time.Time{{}, time.Date(-44, 2, 29, 1, 2, 3, 4000, time.UTC), time.Date(20_000, 1, 1, 0, 0, 0, 0, time.UTC)}
	fold := func(_ everything, e Event[added]) everything {
		n := e.Payload.N
		s := everything{
			AccountID: awkwardTexts[n%4], Flag: n%2 == 0, Small: int16(n%3 - 1), At: times[n%3], Bytes: []byte{byte(n % 3), '\\'},
			Ratio: []float64{math.NaN(), math.Inf(1), math.Inf(-1), 0.1, 5e-324}[n%5], ID: uuid.UUID{byte(n % 2)},
			Balance: decimal.MustNew(n*n%7*50, 1), Address: netip.IPv6Loopback(), Lines: []line{{Text: awkwardTexts[n%4]}},
		}
		if n%3 > 0 {
			s.Maybe = &awkwardTexts[n%2]
		}
		if n%4 > 1 {
			s.MaybeAt = &times[n%3]
		}
		return s
	}
	return View[uint64, everything]{
		Name: name, Version: 1, Events: testEvents,
		Folds: []Fold[uint64, everything]{On(func(e Event[added]) uint64 { return uint64(e.Payload.N) }, fold)},
	}
}

func firstNumbers(n int64) (events []any) {
	for i := range n {
		events = append(events, added{i})
	}
	return events
}

func TestFindPagesMatchSQL(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	v := variedRows("varied")
	w := newFixture(t, v)
	livetest.Check(t, w.runner(Config{}, v).catchUp(t.Context(), w.append("a", firstNumbers(14)...)))
	cfg := w.pool.Config()
	cfg.ConnConfig.DefaultQueryExecMode = pgx.QueryExecModeSimpleProtocol
	simple := livetest.Connect(t, cfg)
	compare := func(db Querier, q Query, clauses string) {
		t.Helper()
		want := livetest.QueryColumn[uint64](t, w.pool, "SELECT key FROM readmodels.varied "+clauses)
		var got []uint64
		for q.Limit = 2; len(got) <= len(want); {
			page, err := v.Find(t.Context(), db, q)
			if err != nil || len(page.Rows) == 0 || len(page.Rows) > 2 {
				t.Fatalf("%s: %d rows, %v", clauses, len(page.Rows), err)
			}
			for _, r := range page.Rows {
				got = append(got, r.Key)
			}
			if q.After = page.Next; q.After == "" {
				break
			}
		}
		if !slices.Equal(got, want) {
			t.Errorf("%s: got %v, want %v", clauses, got, want)
		}
	}
	for _, order := range []string{"", "account_id", "flag small", "ratio", "at", "bytes id", "balance", "lines", "maybe maybe_at", "flag maybe_at", "key maybe"} {
		terms := strings.Fields(order + " key")
		compare(w.pool, Query{OrderBy: strings.Fields(order)}, "ORDER BY "+strings.Join(terms, ", "))
		compare(w.pool, Query{OrderBy: strings.Fields(order), Descending: true}, "ORDER BY "+strings.Join(terms, " DESC, ")+" DESC")
	}
	for sql, where := range map[string]map[string]any{
		"key % 4 = 3": {"account_id": awkwardTexts[3]},
		"key % 6 = 0": {"flag": true, "small": -1, "maybe": nil, "at": time.Time{}},
		"key % 2 = 1": {"id": uuid.UUID{1}.String()},
		"maybe = ''":  {"maybe": new("")},
		"balance = 5": {"balance": "5.000"},
		"key = 3":     {"key": 3.0, "ratio": 0.1},
	} {
		compare(simple, Query{Where: where}, "WHERE "+sql+" ORDER BY key")
	}

	page, err := v.Find(t.Context(), w.pool, Query{Limit: 1})
	livetest.Check(t, err)
	for field, queries := range map[string][]Query{
		"Limit":   {{Limit: -1}, {Limit: mapping.MaxLimit + 1}},
		"OrderBy": {{OrderBy: []string{"small desc"}}},
		"After":   {{After: "x"}, {After: page.Next[1:]}, {After: page.Next, Descending: true}, {After: page.Next, OrderBy: []string{"big"}}},
		"Where": {
			{Where: map[string]any{"AccountID": ""}}, {Where: map[string]any{"account_id": 65}}, {Where: map[string]any{"account_id": "\x00"}},
			{Where: map[string]any{"small": 1 << 16}}, {Where: map[string]any{"small": 0.5}}, {Where: map[string]any{"key": -1}}, {Where: map[string]any{"id": "x"}},
		},
	} {
		for _, q := range queries {
			_, err := v.Find(t.Context(), noDatabase{}, q)
			if mustBe[*eventstore.InvalidError](t, err).Field != field {
				t.Errorf("query %+v: the error names the wrong field: %v", q, err)
			}
		}
	}
}

func TestDeclaredIndexServesPaging(t *testing.T) {
	t.Parallel()
	v := counts(strings.Repeat("n", 48))
	w := newFixture(t, v)
	v.Indexes = [][]string{{"events", "sum"}, {"last"}}
	w.install(v)
	w.install(v)
	if n := queryValue[int](w, "SELECT count(*) FROM pg_indexes WHERE schemaname = 'readmodels'"); n != 3 {
		t.Errorf("%d indexes, want the primary key and two more", n)
	}
	table, err := v.table()
	livetest.Check(t, err)
	w.exec(fmt.Sprintf("INSERT INTO %s SELECT g, g, g %% 2, g FROM generate_series(1, 2000) g; ANALYZE %[1]s", table.Quoted))
	q := Query{Where: map[string]any{"events": 1}, OrderBy: []string{"sum"}, Limit: 5}
	page, err := v.Find(t.Context(), w.pool, q)
	livetest.Check(t, err)
	q.After = page.Next
	s, err := mapping.NewSearch(table, mapping.Query(q))
	livetest.Check(t, err)
	plan := strings.Join(livetest.QueryColumn[string](t, w.pool, "EXPLAIN "+s.SQL(table, ""), s.Args...), "\n")
	if !strings.Contains(plan, "Index Cond") || strings.Contains(plan, "Sort") || strings.Contains(plan, "Filter") {
		t.Error(plan)
	}
	for _, bad := range [][]string{{}, {"Sum"}} {
		v.Indexes = [][]string{bad}
		if err := Install(t.Context(), w.pool, v); err == nil || !strings.Contains(err.Error(), "Indexes[0]") {
			t.Errorf("index %q: got %v, want an error that names Indexes[0]", bad, err)
		}
	}
}
