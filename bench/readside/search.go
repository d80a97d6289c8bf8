package readside

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/bench/ledger"
	"github.com/daybook-go/daybook/internal/testkit/pgserver"
	"github.com/daybook-go/daybook/projection"
)

// The baseline's statements take the table's name. It has two forms of the page, because the planner can take a rare
// prefix for a common one, and then reads the whole table in key order.
const (
	matchesSQL    = `FROM %s WHERE _search @@ to_tsquery('simple', $1)`
	countSQL      = `SELECT count(*) ` + matchesSQL
	plainPageSQL  = `SELECT key, title, author ` + matchesSQL + ` ORDER BY key LIMIT %d`
	sortedPageSQL = `WITH found AS MATERIALIZED (SELECT key, title, author ` + matchesSQL + `) SELECT * FROM found ORDER BY key LIMIT %d`
)

// hits is the first page of a search, and the number of all matches.
type hits struct {
	page  []projection.Row[string, book]
	total int64
}

// Search compares the time of a page and its count with hand-written SQL on the same table and index.
func (s Sizes) Search(ctx context.Context, rig ledger.Rig) (results []ledger.Result, _ error) {
	pool, err := rig.Database()
	if err != nil {
		return nil, err
	}
	l, err := newLibrary(ctx, pool, s.Small)
	if err != nil {
		return nil, err
	}
	for _, query := range []struct{ name, text string }{
		{"a common word", commonWord},
		{"a word and a prefix", commonWord + " " + word(0)[:4]},
		{"a rare word", rareWord(0)},
	} {
		want, err := l.searchByHand(ctx, plainPageSQL, query.text)
		if err != nil {
			return nil, err
		}
		if want.total == 0 {
			return nil, fmt.Errorf("no row matches %q", query.text)
		}
		side := func(name string, search func() (hits, error)) ledger.Side {
			return ledger.Side{Name: name, Measure: func() (float64, error) { return timeSearch(rig.Slot/4, want, search) }}
		}
		times, err := rig.Compare(fmt.Sprintf("µs for %s, %d matches", query.name, want.total),
			side("view", func() (hits, error) { return l.search(ctx, query.text) }),
			side("plain SQL", func() (hits, error) { return l.searchByHand(ctx, plainPageSQL, query.text) }),
			side("SQL that sorts the matches", func() (hits, error) { return l.searchByHand(ctx, sortedPageSQL, query.text) }))
		if err != nil {
			return nil, err
		}
		baseline := times[1]
		if median(times[2]) < median(baseline) {
			baseline = times[2]
		}
		results = append(results, ledger.Result{
			Name: "time of a page and its count, " + query.name, Against: "hand-written SQL",
			Bound: 1.5, AtMost: true, Rounds: ratios(times[0], baseline),
		})
	}
	return results, nil
}

func median(values []float64) float64 { return slices.Sorted(slices.Values(values))[len(values)/2] }

// timeSearch repeats a search for the duration d, and returns its median time in microseconds.
func timeSearch(d time.Duration, want hits, search func() (hits, error)) (float64, error) {
	var times []float64
	for end := time.Now().Add(d); len(times) == 0 || time.Now().Before(end); {
		start := time.Now()
		got, err := search()
		times = append(times, float64(time.Since(start).Microseconds()))
		if err != nil {
			return 0, err
		}
		if got.total != want.total || !slices.Equal(got.page, want.page) {
			return 0, fmt.Errorf("found %v, want %v", got, want)
		}
	}
	return median(times), nil
}

func (l *library) search(ctx context.Context, text string) (hits, error) {
	query := projection.Query{Search: text, Limit: pageSize}
	page, err := l.view.Find(ctx, l.pool, query)
	if err != nil {
		return hits{}, err
	}
	total, err := l.view.Count(ctx, l.pool, query)
	return hits{page.Rows, total}, err
}

func (l *library) searchByHand(ctx context.Context, pageSQL, text string) (found hits, err error) {
	prefixes := strings.Join(strings.Fields(text), ":* & ") + ":*"
	rows, _ := l.pool.Query(ctx, fmt.Sprintf(pageSQL, l.table.Sanitize(), pageSize), prefixes)
	var row projection.Row[string, book]
	_, err = pgx.ForEachRow(rows, []any{&row.Key, &row.State.Title, &row.State.Author}, func() error {
		found.page = append(found.page, row)
		return nil
	})
	if err != nil {
		return found, err
	}
	err = l.pool.QueryRow(ctx, fmt.Sprintf(countSQL, l.table.Sanitize()), prefixes).Scan(&found.total)
	return found, err
}

// RareWord compares the blocks of a rare word's page in a large and a small view. It starts a server with
// pg_stat_statements, which also counts the blocks of parallel workers.
func (s Sizes) RareWord(ctx context.Context, rig ledger.Rig) ([]ledger.Result, error) {
	server, err := pgserver.Start(ctx, pgserver.Options{Settings: map[string]string{
		"shared_preload_libraries": "pg_stat_statements", "shared_buffers": "512MB", "max_wal_size": "4GB",
	}})
	if err != nil {
		return nil, err
	}
	defer server.Close()
	pool, err := pgxpool.New(ctx, server.URL())
	if err != nil {
		return nil, err
	}
	defer pool.Close()
	if _, err := pool.Exec(ctx, "CREATE EXTENSION pg_stat_statements"); err != nil {
		return nil, err
	}
	var sides []ledger.Side
	for _, size := range []int{s.Small, s.Large} {
		l, err := newLibrary(ctx, pool, size)
		if err != nil {
			return nil, err
		}
		round := 0
		sides = append(sides, ledger.Side{Name: fmt.Sprint(size, " rows"), Measure: func() (float64, error) {
			round++
			return l.pageBlocks(ctx, rareWord(round))
		}})
	}
	blocks, err := rig.Compare("blocks", sides...)
	if err != nil {
		return nil, err
	}
	return []ledger.Result{{
		Name: "blocks of a rare word's page, " + sides[1].Name, Against: sides[0].Name,
		Bound: 2, AtMost: true, Rounds: ratios(blocks[1], blocks[0]),
	}}, nil
}

// pageBlocks returns the blocks that all statements of one Find have found in memory or read.
func (l *library) pageBlocks(ctx context.Context, text string) (blocks float64, _ error) {
	for range 2 { // the first call also fills the session's caches of the catalog
		if _, err := l.pool.Exec(ctx, "SELECT pg_stat_statements_reset()"); err != nil {
			return 0, err
		}
		page, err := l.view.Find(ctx, l.pool, projection.Query{Search: text, Limit: pageSize})
		if err != nil {
			return 0, err
		}
		if len(page.Rows) != rareRows {
			return 0, fmt.Errorf("%q is in %d rows, want %d", text, len(page.Rows), rareRows)
		}
	}
	const sql = `SELECT sum(shared_blks_hit + shared_blks_read) FROM pg_stat_statements WHERE query NOT LIKE '%pg_stat_statements%'`
	err := l.pool.QueryRow(ctx, sql).Scan(&blocks)
	return blocks, err
}
