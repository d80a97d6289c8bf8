package timers_test

import (
	"context"
	"fmt"
	"math"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/internal/worker/timers"
)

var (
	// These patterns extract row and page counts from the output of EXPLAIN ANALYZE. PostgreSQL 18 prints the rows per
	// loop with decimals.
	scanPattern    = regexp.MustCompile(`Index (?:Only )?Scan using (\S+) on .*actual .*rows=([\d.]+) loops=(\d+)`)
	filterPattern  = regexp.MustCompile(`Rows Removed by Filter: (\d+)`)
	buffersPattern = regexp.MustCompile(`(?m)Buffers: shared (?:hit=(\d+))?(?: ?read=(\d+))?`)
)

// explain returns the generic plan of a statement. It rolls back any changes.
func explain(t testing.TB, pool *pgxpool.Pool, options, sql string, args ...any) string {
	t.Helper()
	tx, err := pool.Begin(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = tx.Rollback(context.Background()) }()
	settings := timers.ForceIndexSQL
	if sql == timers.Statements(schema)["claim"] || sql == timers.RotateSQL(schema) {
		settings = timers.ForceIndexOrderSQL
	}
	execute(t, tx, settings)
	execute(t, tx, `SELECT set_config('plan_cache_mode', 'force_generic_plan', true)`)
	lines := livetest.QueryColumn[string](t, tx, "EXPLAIN "+options+" "+sql, args...)
	return strings.Join(lines, "\n")
}

// rowsScanned returns how many rows a plan read through an index.
func rowsScanned(t testing.TB, plan, index string) int {
	t.Helper()
	n, found := 0, false
	for _, node := range strings.Split(plan, "->") {
		m := scanPattern.FindStringSubmatch(node)
		if m == nil || m[1] != index {
			continue
		}
		found = true
		rows, _ := strconv.ParseFloat(m[2], 64)
		loops, _ := strconv.Atoi(m[3])
		n += int(math.Round(rows * float64(loops)))
		if m := filterPattern.FindStringSubmatch(node); m != nil {
			more, _ := strconv.Atoi(m[1])
			n += more
		}
	}
	if !found {
		t.Errorf("%s is not used:\n%s", index, plan)
	}
	return n
}

// pagesTouched returns the total number of pages that a plan touched.
func pagesTouched(t testing.TB, plan string) int {
	t.Helper()
	m := buffersPattern.FindStringSubmatch(plan)
	if m == nil {
		t.Fatalf("the plan has no buffer counts:\n%s", plan)
	}
	hit, _ := strconv.Atoi(m[1])
	read, _ := strconv.Atoi(m[2])
	return hit + read
}

func claimArgs(now *time.Time, limit int) []any {
	return []any{queue, now, time.Duration(0), limit, "A", time.Minute, nil, int64(0), nil}
}

// The generic plan of every statement uses an index, even if the table was analysed while empty.
func TestStatementsUseTheirIndexes(t *testing.T) {
	t.Parallel()
	pool := newPool(t)
	texts, ids, times, spans := []string{"a"}, []int64{1}, []time.Time{*at(0)}, []time.Duration{0}
	args := map[string][]any{
		"set": {at(0), texts, texts, spans, times, texts, [][]byte{nil}, texts}, "cancel": {"q", texts}, "pause": {"q", "a", "b", nil, time.Hour}, "resume": {"q", "a", "b", nil, time.Hour, nil},
		"claim": claimArgs(nil, 10), "renew": {texts, texts, ids, ids, nil, time.Minute}, "held": {texts, texts, ids, ids}, "finish": {texts, texts, ids, ids},
		"retry": {texts, texts, ids, ids, nil, spans, texts}, "release": {texts, texts, ids, ids, times}, "revive": {"q", "a", "b", nil},
	}
	// In each state the planner expects few rows. Lookups by name must still use the primary key.
	for _, state := range []string{"never analysed", "analysed while empty", "analysed with another queue", "analysed with a timer of the queue"} {
		switch state {
		case "analysed with another queue":
			setMany(t, pool, "other", "x", 5000, "clock_timestamp()")
		case "analysed with a timer of the queue":
			set(t, pool, nil, timers.Setting{Queue: "q", Name: "a"}, timers.Setting{Name: "a"})
		}
		if state != "never analysed" {
			execute(t, pool, `VACUUM ANALYZE`)
		}
		for name, sql := range timers.Statements(schema) {
			p := explain(t, pool, "", sql, args[name]...)
			if strings.Contains(p, "Seq Scan on timers") {
				t.Errorf("%s scans the table (%s):\n%s", name, state, p)
			}
			want, other := "timers_pkey", "timers_visible"
			if name == "claim" {
				want, other = other, want
			}
			if name != "set" && name != "finish" && (!strings.Contains(p, want) || strings.Contains(p, other)) {
				t.Errorf("%s does not use only the index %s (%s):\n%s", name, want, state, p)
			}
		}
	}
}

// With a million future timers and ten due ones, a claim reads only the ten, through the index.
func TestIdleTimersCostNothing(t *testing.T) {
	t.Parallel()
	pool := newPool(t)
	n := testscale.N(1_000_000) / 5
	if testscale.Factor() >= 1 {
		n = 1_000_000
	}
	setMany(t, pool, queue, "idle-", n, fmt.Sprintf("'%s'::timestamptz + i * interval '1 second'", epoch.Add(time.Hour).Format(time.RFC3339)))
	setMany(t, pool, queue, "due-", 10, fmt.Sprintf("'%s'::timestamptz", epoch.Format(time.RFC3339)))
	for _, analysed := range []bool{false, true} {
		if analysed {
			execute(t, pool, `VACUUM ANALYZE daybook.timers`)
		}
		for _, due := range []int{10, 0} {
			now := at(1)
			if due == 0 {
				now = at(-1)
			}
			p := explain(t, pool, "(ANALYZE, BUFFERS)", timers.Statements(schema)["claim"], claimArgs(now, 500)...)
			if got := rowsScanned(t, p, "timers_visible"); got > due+1 {
				t.Errorf("%d due: the claim read %d rows:\n%s", due, got, p)
			}
			if strings.Contains(p, "Seq Scan on timers") {
				t.Errorf("%d due: the claim scans the table:\n%s", due, p)
			}
			if got := pagesTouched(t, p); got > 60+20*due {
				t.Errorf("%d due: the claim touched %d pages:\n%s", due, got, p)
			}
		}
	}
	tx, err := pool.Begin(t.Context())
	livetest.Check(t, err)
	defer func() { _ = tx.Rollback(context.Background()) }()
	const rowsReadSQL = `SELECT seq_tup_read + idx_tup_fetch FROM pg_stat_xact_user_tables WHERE relid = 'daybook.timers'::regclass`
	before := queryValue[int](t, tx, rowsReadSQL)
	if list := claim(t, tx, "A", at(1), time.Minute); len(list) != 10 {
		t.Errorf("claimed %d timers, want 10", len(list))
	}
	if read := queryValue[int](t, tx, rowsReadSQL) - before; read < 10 || read > 30 {
		t.Errorf("the claim read %d of %d rows, want about 10", read, n)
	}
	if jit := queryValue[string](t, tx, `SHOW jit`); jit != "off" { // compilation would take longer than the claim
		t.Errorf("the claim runs with jit = %s, want off", jit)
	}
}

// After a mass deletion, only the first claim visits the dead rows. While an old snapshot retains them, claims that
// start after a given timer or read only recent timers skip them too.
func TestRemovedTimersCostNothing(t *testing.T) {
	t.Parallel()
	pool := newPool(t)
	n := testscale.N(200_000)
	herd := func(prefix string) { // due over 1,000 seconds
		setMany(t, pool, queue, prefix, n, fmt.Sprintf("'%s'::timestamptz + i %% 1000 * interval '1 second'", epoch.Format(time.RFC3339)))
		setMany(t, pool, queue, "live-"+prefix, 10, fmt.Sprintf("'%s'::timestamptz", at(1990).Format(time.RFC3339)))
	}
	explainClaim := func(args []any) (rows, visited int, text string) {
		text = explain(t, pool, "(ANALYZE, BUFFERS)", timers.Statements(schema)["claim"], args...)
		return rowsScanned(t, text, "timers_visible"), pagesTouched(t, text), text
	}
	execute(t, pool, `ALTER TABLE daybook.timers SET (autovacuum_enabled = false)`) // the claims must be cheap without it
	herd("a-")
	execute(t, pool, `DELETE FROM daybook.timers WHERE name LIKE 'a-%'`)
	_, first, _ := explainClaim(claimArgs(at(2000), 500))
	var next int
	eventually(t, "claims skip the dead rows", func() bool { // PostgreSQL marks index entries dead once no snapshot sees them
		rows, _, text := explainClaim(claimArgs(at(2000), 500))
		if rows != 10 {
			t.Fatalf("the claim read %d rows, want 10", rows)
		}
		_, scan, _ := strings.Cut(text, "using timers_visible") // TestIdleTimersCostNothing bounds the update too
		next = pagesTouched(t, scan)
		return next < rows+n/100 // otherwise only index pages, which hold about 160 entries each
	})
	t.Logf("a scan touches %d pages after %d deletions; the first claim touched %d", next, n, first)
	execute(t, pool, `DELETE FROM daybook.timers`)
	herd("b-")
	old, err := pool.BeginTx(t.Context(), pgx.TxOptions{IsoLevel: pgx.RepeatableRead})
	if err != nil {
		t.Fatal(err)
	}
	if got := queryValue[int](t, old, `SELECT count(*) FROM daybook.timers`); got != n+10 {
		t.Fatalf("the snapshot sees %d timers, want all", got)
	}
	execute(t, pool, `DELETE FROM daybook.timers WHERE name LIKE 'b-%'`)
	_, _, _ = explainClaim(claimArgs(at(2000), 500)) // the first scan also sets hint bits
	_, fullScan, _ := explainClaim(claimArgs(at(2000), 500))
	recent := claimArgs(at(2000), 500)
	recent[8] = 11 * time.Second
	if rows, visited, text := explainClaim(recent); rows != 10 || visited > 500 || fullScan < n/500 {
		t.Errorf("a scan of recent timers read %d rows and %d pages, a full scan %d pages:\n%s", rows, visited, fullScan, text)
	}
	after := claimArgs(at(2000), 500)
	after[6], after[7] = at(999), queryValue[int64](t, pool, `SELECT min(id) - 1 FROM daybook.timers`)
	if rows, visited, text := explainClaim(after); rows != 10 || visited > 500 {
		t.Errorf("a continued scan read %d rows and %d pages, a full scan %d pages:\n%s", rows, visited, fullScan, text)
	}
	request := timers.ClaimRequest{Schema: schema, Queue: queue, Owner: "A", Now: at(2000), Limit: 5, Lease: time.Minute}
	list, err := timers.ClaimAfter(t.Context(), pool, request, &timers.Timer{Visible: *at(1990), ID: queryValue[int64](t, pool, `SELECT id FROM daybook.timers WHERE name = 'live-b-3'`)})
	if err != nil || len(list) != 5 || list[0].Name != "live-b-4" {
		t.Errorf("ClaimAfter: got %v, %v, want 5 timers from live-b-4", describe(list), err)
	}
	if list, err = timers.ClaimRecent(t.Context(), pool, request, 5*time.Second); err != nil || len(list) != 0 {
		t.Errorf("ClaimRecent within 5 s: got %v, %v, want none", describe(list), err)
	}
	if list, err = timers.ClaimRecent(t.Context(), pool, request, 11*time.Second); err != nil || len(list) != 5 {
		t.Errorf("ClaimRecent within 11 s: got %v, %v, want 5 timers", describe(list), err)
	}
	if err := old.Rollback(t.Context()); err != nil {
		t.Fatal(err)
	}
}
