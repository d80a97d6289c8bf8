package deadletter

import (
	"encoding/json"
	"fmt"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/store/bulk"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// insertGroups inserts parked dead letters for a consumer, one group for each size.
func (fx *fixture) insertGroups(consumer string, sizes ...int) {
	fx.t.Helper()
	for group, n := range sizes {
		fx.exec(`INSERT INTO daybook.letters (letter, consumer, version, sequence, partition, position, state, kind, attempts, round, fingerprint,
		        errors, first_errors, first_failed_at, last_failed_at, handler, program, id, type, schema_version, flags, content_type,
		        tenant, correlation_id, causation_id, actor, headers, data, recorded_at)
		    SELECT gen_random_uuid(), $1, 1, 's' || i, 0, $3::bigint * 10000000 + i, 'parked', 'permanent', 1, 1, 'group' || to_char($3::int, 'FM0000'),
		           '{bad}', '{bad}', now(), $4::timestamptz + i * interval '1 ms', 'h', 'p', gen_random_uuid(), 't', 1, 0, '',
		           '', '', '', '', '', convert_to(repeat('x', 100), 'UTF8'), now()
		      FROM generate_series(1, $2::int) AS i`, consumer, n, group, fx.base)
	}
}

// measureGroups returns how many rows and pages of the table letters the query of Groups reads, according to EXPLAIN.
func (fx *fixture) measureGroups(f Filter) (rows float64, pages int, plan string) {
	fx.t.Helper()
	sql, args := f.groupsSQL()
	err := bulk.Tx{ReadOnly: true}.Run(fx.t.Context(), fx.pool, func(tx pgx.Tx) error {
		if _, err := tx.Exec(fx.t.Context(), groupsPlanSQL); err != nil {
			return err
		}
		return tx.QueryRow(fx.t.Context(), "EXPLAIN (ANALYZE, BUFFERS, TIMING OFF, FORMAT JSON) "+fx.letters.sql(sql), args...).Scan(&plan)
	})
	if err != nil {
		fx.t.Fatal(err)
	}
	type node struct {
		Relation string  `json:"Relation Name"`
		Rows     float64 `json:"Actual Rows"`
		Removed  float64 `json:"Rows Removed by Filter"`
		Again    float64 `json:"Rows Removed by Index Recheck"`
		Loops    float64 `json:"Actual Loops"`
		Hit      int     `json:"Shared Hit Blocks"`
		Read     int     `json:"Shared Read Blocks"`
		Plans    []json.RawMessage
	}
	var walk func(json.RawMessage)
	walk = func(text json.RawMessage) {
		var n node
		if err := json.Unmarshal(text, &n); err != nil {
			fx.t.Fatal(err)
		}
		if n.Relation == "letters" {
			rows += max(n.Rows+n.Removed+n.Again, 1) * n.Loops
			pages += n.Hit + n.Read
		}
		for _, p := range n.Plans {
			walk(p)
		}
	}
	var whole []struct{ Plan json.RawMessage }
	if err := json.Unmarshal([]byte(plan), &whole); err != nil {
		fx.t.Fatal(err)
	}
	walk(whole[0].Plan)
	return rows, pages, plan
}

// Groups does not scan all of a million dead letters, and sets More where it stops counting.
func TestGroupsScansBoundedRows(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	fx := newFixture(t, Config{})
	fx.worker("orders")
	fx.worker("bills")
	all := testscale.N(1_000_000)
	if testscale.Factor() < 1 { // twice the number of rows that the query may scan
		all = 5 * maxCount
	}
	fx.insertGroups("orders", all*6/10, all*3/10, 7)
	fx.insertGroups("bills", all/10, 1)
	for _, analysed := range []bool{false, true} {
		if analysed { // VACUUM skips pages that another backend has pinned
			livetest.Eventually(t, "every page is marked as visible", func() bool {
				fx.exec("VACUUM ANALYZE daybook.letters")
				return livetest.QueryValue[bool](t, fx.pool, "SELECT relallvisible = relpages FROM pg_class WHERE oid = 'daybook.letters'::regclass")
			})
		}
		for _, c := range []struct {
			filter Filter
			groups int
		}{
			{Filter{}, 5}, {Filter{Consumer: "orders"}, 3}, {Filter{Consumer: "bills", Version: 1}, 2}, {Filter{Fingerprint: "group0001"}, 2},
			{Filter{Since: fx.base.Add(5 * time.Millisecond)}, 4}, {Filter{Until: fx.base.Add(time.Second)}, 5}, {Filter{Limit: 1}, 1},
		} {
			maxRows := 4.0 * 5
			for _, n := range []int{all * 6 / 10, all * 3 / 10, 7, all / 10, 1} {
				maxRows += float64(min(n, maxCount+1))
			}
			began := time.Now()
			groups := must[[]Group](t)(fx.letters.Groups(t.Context(), c.filter))
			took := time.Since(began)
			rows, pages, plan := fx.measureGroups(c.filter)
			t.Logf("%s, analysed %t: %d groups of %d dead letters, %.0f rows, %d pages, %v", c.filter, analysed, len(groups), all, rows, pages, took)
			if len(groups) != c.groups {
				t.Errorf("%s: %d groups, want %d: %+v", c.filter, len(groups), c.groups, groups)
			}
			if rows > maxRows {
				t.Errorf("%s: scanned %.0f of %d rows, want at most %.0f:\n%s", c.filter, rows, all, maxRows, plan)
			}
			// An index page holds about 100 entries. EXPLAIN does not count skipped entries as rows, so check the pages
			// too.
			if pages > int(maxRows)/100+100 && analysed {
				t.Errorf("%s: read %d pages, too many:\n%s", c.filter, pages, plan)
			}
		}
	}
	groups := must[[]Group](t)(fx.letters.Groups(t.Context(), Filter{}))
	sizes := map[string]int{"orders group0000": all * 6 / 10, "orders group0001": all * 3 / 10, "bills group0000": all / 10}
	for i, g := range groups[:3] { // the three large groups
		if want := min(maxCount, sizes[g.Consumer+" "+g.Fingerprint]); int(g.Letters) != want || g.Consumer == "orders" && !g.More || !g.Oldest.Equal(fx.base.Add(time.Millisecond)) {
			t.Errorf("group %d: got %+v, want %d dead letters", i, g, want)
		}
	}
	if g := groups[3]; g.Letters != 7 || g.More || !g.Newest.Equal(fx.base.Add(7*time.Millisecond)) {
		t.Errorf("small group: got %+v, want an exact count of 7", g)
	}
}

// With many groups, each is counted only up to its share of countBudget.
func TestGroupsShareCountBudget(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	fx := newFixture(t, Config{})
	fx.worker("orders")
	sizes := make([]int, 500)
	for i := range sizes {
		sizes[i] = 3
	}
	sizes[123] = 300
	fx.insertGroups("orders", sizes...)
	groups := must[[]Group](t)(fx.letters.Groups(t.Context(), Filter{Limit: 3}))
	if len(groups) != 3 || groups[0].Fingerprint != "group0123" || groups[0].Letters != countBudget/500 || !groups[0].More || groups[1].Letters != 3 {
		t.Errorf("got %+v, want 3 groups, the first with a capped count", groups)
	}
	if rows, _, plan := fx.measureGroups(Filter{}); rows > countBudget/500+500*8 {
		t.Errorf("scanned %.0f rows, too many: %s", rows, plan)
	}
	if got := fmt.Sprint(len(must[[]Group](t)(fx.letters.Groups(t.Context(), Filter{Limit: 1000})))); got != "500" {
		t.Errorf("got %s groups, want 500", got)
	}
}
