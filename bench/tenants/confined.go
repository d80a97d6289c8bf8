package tenants

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/projection"
)

const (
	// lookupEvents is the number of events in a round. They come in runs of lookupRun from one tenant.
	lookupEvents, lookupRun = 8000, 100
	pageRows, pagesPerRound = 50, 5000
)

// Confined compares a handler that sees one tenant with a global one that runs the same statements.
func Confined(ctx context.Context, c *contest) (results []Result, _ error) {
	for i, lookup := range []struct{ name, key string }{{"its primary key", "k"}, {"an expression index", "lower(k)"}} {
		var sides [2]Side
		for n, name := range []string{"confined", "global"} {
			s := &site{tenants: 20, database: fmt.Sprint("bench_", name, i)}
			if err := s.start(ctx, c, lookups(lookup.key, name == "global")); err != nil {
				return nil, err
			}
			sides[n] = Side{name, func() (float64, error) { return s.handlerTime(ctx) }}
		}
		rounds, err := c.compareWarm("seconds, lookup by "+lookup.name, sides[0], sides[1])
		if err != nil {
			return nil, err
		}
		results = append(results, Result{Name: "time of a confined handler, lookup by " + lookup.name, Against: "a global handler", Bound: 1.2, AtMost: true, Rounds: rounds})
	}
	return results, nil
}

// lookups looks for the row of each event by key, and inserts it.
func lookups(key string, global bool) projection.Projection {
	return projection.Projection{
		Name: "lookups", Version: 1, Events: events, Tables: []string{"lookups"}, Global: global,
		Setup: func(ctx context.Context, tx pgx.Tx) error {
			_, err := tx.Exec(ctx, "CREATE TABLE lookups (tenant text, k text, PRIMARY KEY (tenant, k)); CREATE INDEX ON lookups (tenant, lower(k))")
			return err
		},
		Handlers: []projection.Handler{projection.Handle(func(ctx context.Context, tx pgx.Tx, e projection.Event[noted]) error {
			var known bool
			err := tx.QueryRow(ctx, "SELECT EXISTS (SELECT FROM lookups WHERE tenant = $1 AND "+key+" = $2)", e.Metadata.Tenant, e.ID.String()).Scan(&known)
			if !known {
				projection.Queue(ctx, "INSERT INTO lookups VALUES ($1, $2)", e.Metadata.Tenant, e.ID.String())
			}
			return err
		})},
	}
}

// handlerTime returns the seconds from the first append of a round until its events are applied.
func (s *site) handlerTime(ctx context.Context) (float64, error) {
	data, err := events.Encode(noted(note))
	if err != nil {
		return 0, err
	}
	start := time.Now()
	for n := range lookupEvents / lookupRun {
		name := tenant(n % s.tenants)
		if err := s.app.Tenants().Add(ctx, name); err != nil {
			return 0, err
		}
		write := eventstore.To(eventstore.NewStreamID("notebook", "1").InTenant(name), eventstore.AnyVersion, slices.Repeat([]eventstore.EventData{data}, lookupRun)...)
		if _, err := s.app.Store().Append(daybook.WithTenant(ctx, name), write); err != nil {
			return 0, err
		}
	}
	if err := s.app.WaitIdle(ctx); err != nil {
		return 0, err
	}
	took := time.Since(start)
	var rows int64
	err = s.app.SQL(s.pool).QueryRow(daybook.AllTenants(ctx), "SELECT count(*) FROM readmodels.lookups").Scan(&rows)
	if want := s.sent.Add(lookupEvents); err == nil && rows != want {
		err = fmt.Errorf("the handler has stored %d rows, want %d", rows, want)
	}
	return took.Seconds(), err
}

// fillPagesSQL gives each of $1 tenants 100 rows, mixed as if the tenants had written in turn.
const fillPagesSQL = `INSERT INTO readmodels.counts_v1 SELECT 't' || t, k::text, t FROM generate_series(100, 199) k, generate_series(0, $1::int - 1) t ORDER BY k`

// Pages compares a page of a tenant's view by SQL, in a store with 10,000 tenants and in a store with one.
func Pages(ctx context.Context, c *contest) ([]Result, error) {
	var sides [2]Side
	for i, n := range []int{10_000, 1} {
		s := &site{tenants: n, database: fmt.Sprint("bench_pages_", n)}
		err := s.start(ctx, c)
		for t := 0; t < n && err == nil; t++ {
			err = s.app.Tenants().Add(ctx, tenant(t))
		}
		if err != nil {
			return nil, err
		}
		_, filled := s.pool.Exec(ctx, fillPagesSQL, n)
		if _, err := s.pool.Exec(ctx, "VACUUM ANALYZE readmodels.counts_v1"); filled != nil || err != nil {
			return nil, errors.Join(filled, err)
		}
		sides[i] = Side{fmt.Sprint(n, " tenants"), func() (float64, error) { return s.pageTime(ctx) }}
	}
	rounds, err := c.compareWarm("µs per page", sides[0], sides[1])
	return []Result{{Name: "time of a page by SQL, 10,000 tenants", Against: "one tenant", Bound: 1.5, AtMost: true, Rounds: rounds}}, err
}

// pageTime returns the microseconds for one page. Each page is of the next tenant, and its query names none.
func (s *site) pageTime(ctx context.Context) (float64, error) {
	db := s.app.SQL(s.pool)
	start := time.Now()
	for range pagesPerRound {
		n := s.sent.Add(1) % int64(s.tenants)
		rows, _ := db.Query(daybook.WithTenant(ctx, tenant(int(n))), "SELECT value FROM readmodels.counts WHERE key > $1 ORDER BY key LIMIT $2", "120", pageRows)
		page, err := pgx.CollectRows(rows, pgx.RowTo[int64])
		if err != nil || !slices.Equal(page, slices.Repeat([]int64{n}, pageRows)) {
			return 0, errors.Join(err, fmt.Errorf("tenant %d got the page %v", n, page))
		}
	}
	return float64(time.Since(start).Microseconds()) / pagesPerRound, nil
}
