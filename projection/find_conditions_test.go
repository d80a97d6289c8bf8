package projection

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/projection/mapping"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

func TestInvalidConditionNamesItsColumn(t *testing.T) {
	v := variedRows("varied")
	for _, c := range []struct {
		column string
		value  any
		want   string
	}{
		{"account_id", Prefix("a\x00"), "zero byte"},
		{"account_id", Prefix("é"[:1]), "UTF-8"},
		{"account_id", Range{Min: "\xff"}, "UTF-8"},
		{"account_id", []string{"a"}, "projection.In(values...)"},
		{"account_id", In([]string{"a"}), "projection.In(values...)"},
		{"account_id", In(Prefix("a")), "pass a valid string"},
		{"account_id", Range{Min: Prefix("a")}, "pass a valid string"},
		{"small", Prefix("1"), "text column"},
		{"lines", Prefix("["), "text column"},
		{"small", Range{Max: 1 << 16}, "Max: pass a valid int16: the number does not fit"},
		{"small", &Range{Above: 0.5}, "Above: "},
		{"small", In(1, 1<<16), "does not fit"},
		{"small", In(make([]int, mapping.MaxSet+1)...), "at most 10000"},
		{"key", Range{Min: -1}, "does not fit"},
		{"ratio", Range{Below: math.NaN()}, "NaN"},
		{"balance", Range{Min: "ten"}, "Min: pass a valid"},
		{"at", Range{Min: "yesterday"}, "Min: pass a valid"},
		{"at", Range{Max: time.Date(300_000, 1, 1, 0, 0, 0, 0, time.UTC)}, "year"},
		{"address", Range{Min: "::1"}, "stored as text"},
		{"by_name", Range{Min: map[string]int64{}}, "has no order"},
		{"-small", 1, "is not a column"},
	} {
		_, err := v.Find(t.Context(), noDatabase{}, Query{Where: map[string]any{c.column: c.value}})
		if e := mustBe[*eventstore.InvalidError](t, err); e.Field != "Where" || e.Value != c.column || !strings.Contains(e.Error(), c.want) {
			t.Errorf("%s: got %v, want an error that names the column and contains %q", c.column, err, c.want)
		}
	}
}

func TestCursorBelongsToItsOrder(t *testing.T) {
	table, err := counts("ordered").table()
	livetest.Check(t, err)
	const released = "WyIyIiwiYiJd.dlq6g8" // for OrderBy "sum" with Descending
	for order, valid := range map[string]bool{
		"sum reversed": true, "-sum": true, "-sum -key": true,
		"sum": false, "-sum reversed": false, "-sum key": false, "sum -key reversed": false, "-last": false,
	} {
		names, descending := strings.CutSuffix(order, " reversed")
		_, err := mapping.NewSearch(table, mapping.Query{OrderBy: strings.Fields(names), Descending: descending, After: released})
		if (err == nil) != valid {
			t.Errorf("by %s: got %v, want valid = %t", order, err, valid)
		}
	}
}

// englishDatabase returns a migrated database in which text does not sort by its bytes.
func englishDatabase(t *testing.T) *pgxpool.Pool {
	admin, name := pgtest.Empty(t), "english_"+strings.ToLower(rand.Text())
	livetest.Exec(t, admin, "CREATE DATABASE "+name+" TEMPLATE template0 LOCALE_PROVIDER icu ICU_LOCALE 'en-US'")
	t.Cleanup(func() {
		_, err := admin.Exec(context.Background(), "DROP DATABASE "+name+" WITH (FORCE)")
		livetest.Check(t, err)
	})
	cfg := admin.Config()
	cfg.ConnConfig.Database = name
	pool := livetest.Connect(t, cfg)
	script, err := postgres.MigrationScript(postgres.MigrateConfig{})
	livetest.Check(t, err)
	livetest.Exec(t, pool, script)
	return pool
}

// blockCounter is a Querier that measures how many blocks each query of a table reads.
type blockCounter struct {
	Querier
	table  string
	blocks int
	plan   string
}

func (c *blockCounter) Query(ctx context.Context, sql string, args ...any) (pgx.Rows, error) {
	if strings.Contains(sql, c.table) {
		var plans []struct{ Plan map[string]any }
		if err := query(ctx, c.Querier, scanInto(&c.plan), "EXPLAIN (ANALYZE, BUFFERS, FORMAT JSON) "+sql, args...); err != nil {
			return nil, err
		}
		if err := json.Unmarshal([]byte(c.plan), &plans); err != nil {
			return nil, err
		}
		c.blocks = int(plans[0].Plan["Shared Hit Blocks"].(float64) + plans[0].Plan["Shared Read Blocks"].(float64))
	}
	return c.Querier.Query(ctx, sql, args...)
}

// A page reads a few blocks of a large view, however deep it is.
func TestIndexesServeConditionsAndDeepPages(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	type row struct {
		Status, Street string
		Cost           int64
		Floors         *int64
		Padding        string
	}
	for name, open := range map[string]func(*testing.T) *pgxpool.Pool{"default": func(t *testing.T) *pgxpool.Pool { return pgtest.New(t) }, "English": englishDatabase} {
		t.Run(name, func(t *testing.T) {
			v := successor(1, func(int64) row { return row{} })
			w := openFixture(t, open(t), v)
			w.exec(`INSERT INTO readmodels.read_v1 SELECT 'k' || g, 's' || g % 2, md5(g::text), g * 7919 % 20000, nullif(g % 3, 0), repeat('x', 200)
				FROM generate_series(1, 20000) g`)
			v.Indexes = [][]string{{"cost"}, {"status", "street"}, {"street"}, {"status", "-cost"}, {"floors"}}
			w.install(v)
			w.exec("ANALYZE readmodels.read_v1")
			for _, q := range []Query{
				{Where: map[string]any{"cost": Range{Min: 1000, Below: 19_000}}, OrderBy: []string{"cost"}},
				{Where: map[string]any{"cost": Range{Min: 1000, Below: 19_000}}, OrderBy: []string{"-cost"}},
				{Where: map[string]any{"cost": In(5, 500, 5000)}},
				{Where: map[string]any{"street": Range{Min: "1", Below: "f"}}, OrderBy: []string{"street"}},
				{Where: map[string]any{"street": Prefix("abc")}},
				{Where: map[string]any{"street": Prefix("abc")}, OrderBy: []string{"street"}},
				{Where: map[string]any{"street": Prefix("abc"), "status": "s1"}},
				{Where: map[string]any{"key": Prefix("k1")}},
				{Where: map[string]any{"status": "s1", "cost": Range{Above: 10}}, OrderBy: []string{"cost"}},
				{OrderBy: []string{"status", "-cost"}},
				{OrderBy: []string{"-status", "cost"}},
				{OrderBy: []string{"floors"}},
				{OrderBy: []string{"-floors"}},
			} {
				for _, skip := range []int{0, 5000} {
					if q.Limit = skip; skip > 0 {
						page, err := v.Find(t.Context(), w.pool, q)
						livetest.Check(t, err)
						q.After = page.Next
					}
					q.Limit = 5
					db := &blockCounter{Querier: w.pool, table: `"read_v1" x`}
					if page, err := v.Find(t.Context(), db, q); err != nil || len(page.Rows) == 0 || db.blocks == 0 || db.blocks > 45 {
						t.Errorf("%+v: got %d rows from %d blocks, %v; want rows from at most 45 blocks\n%s", q, len(page.Rows), db.blocks, err, db.plan)
					}
				}
			}
		})
	}
}
