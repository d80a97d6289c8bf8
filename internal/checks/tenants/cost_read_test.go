package tenants

import (
	"context"
	"slices"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/ops/browse"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// rowsRead returns how many rows of each table job reads. Table partitions count for their table. Every App must be
// closed before and after the job, because a connection reports its counts when it ends.
func rowsRead(t *testing.T, pool *pgxpool.Pool, job func()) map[string]int64 {
	t.Helper()
	read := func() map[string]int64 {
		pool.Reset()
		livetest.Until(t, pool, "the other connections end", `
SELECT count(*) = 1 FROM pg_stat_activity WHERE datname = current_database() AND backend_type = 'client backend'`)
		return livetest.QueryValue[map[string]int64](t, pool, `
SELECT jsonb_object_agg(name, n) FROM (
  SELECT regexp_replace(relname, '_\d+$', '') AS name, sum(seq_tup_read + (SELECT coalesce(sum(idx_tup_read), 0) FROM pg_stat_user_indexes i WHERE i.relid = t.relid)) AS n
    FROM pg_stat_user_tables t GROUP BY 1) counts`)
	}
	before := read()
	job()
	rows := read()
	for table := range rows {
		rows[table] -= before[table]
	}
	return rows
}

// insertEvents adds n events. The SQL expression tenant chooses the tenant of the event with the number i.
func insertEvents(t *testing.T, pool *pgxpool.Pool, n int, tenant string) {
	t.Helper()
	livetest.Exec(t, pool, `
WITH e AS (
  SELECT i, tenant, stream, row_number() OVER (PARTITION BY stream ORDER BY i) AS version
    FROM generate_series(1, $1::int) i, LATERAL (SELECT `+tenant+` AS tenant) t, concat(CASE i % 3 WHEN 0 THEN 'cart-' ELSE 'order-' END, tenant, '/f', i % 7) stream),
heads AS (INSERT INTO daybook.streams (stream_id, version, partition) SELECT stream, max(version), 0 FROM e GROUP BY 1)
INSERT INTO daybook.events (version, id, partition, flags, stream_id, type, tenant, data)
SELECT version, gen_random_uuid(), 0, $2, stream, 't' || i % 4, tenant, '' FROM e ORDER BY i`, n, eventstore.FlagTenant)
	livetest.Exec(t, pool, "ANALYZE daybook.events, daybook.streams")
}

func TestReadOfTenantCostsWhatTheTenantHas(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	const size = 30_000
	pool := pgtest.New(t)
	withApp := func(use func(*daybook.App)) {
		app := apptest.NewWithTenants(t, pool, func(*daybook.App) {})
		defer app.Close()
		use(app)
	}
	tenants := map[string]context.Context{}
	withApp(func(app *daybook.App) {
		livetest.Check(t, app.Migrate(t.Context()))
		for _, name := range []string{"a", "a-b", "a0", "none"} {
			tenants[name] = apptest.AddTenant(t, app, name)
		}
	})
	insertEvents(t, pool, size, `CASE WHEN i % 499 = 0 THEN 'a' WHEN i % 11 = 0 THEN 'a-b' ELSE 'a0' END`)
	read := func(app *daybook.App, tenant string, after int64, f eventstore.Filter) (positions []int64) {
		for e, err := range app.Store().ReadAll(tenants[tenant], eventstore.PositionAt(after), f) {
			livetest.Check(t, err)
			positions = append(positions, e.Position.Ordinal())
		}
		return positions
	}
	stored := func(tenant, condition string) []int64 {
		return livetest.QueryColumn[int64](t, pool, "SELECT position FROM daybook.events WHERE tenant = $1 AND "+condition+" ORDER BY 1", tenant)
	}

	withApp(func(app *daybook.App) {
		for tenant := range tenants {
			for condition, f := range map[string]eventstore.Filter{
				"true":        {},
				"type = 't1'": {Types: []string{"t1"}},
				"type = 't2' AND stream_id LIKE 'cart-%'": {Types: []string{"t2"}, Categories: []string{"cart"}},
				"stream_id LIKE 'order-%'":                {Categories: []string{"order"}, Limit: 20},
			} {
				want := stored(tenant, condition+" AND position > 700")
				if f.Limit > 0 {
					want = want[:min(len(want), f.Limit)]
				}
				if got := read(app, tenant, 700, f); !slices.Equal(got, want) {
					t.Errorf("tenant %s, filter %+v: got %d events, want %d in log order", tenant, f, len(got), len(want))
				}
			}
		}
	})

	small := stored("a", "true")
	rows := rowsRead(t, pool, func() {
		withApp(func(app *daybook.App) {
			if got := read(app, "a", 0, eventstore.Filter{}); !slices.Equal(got, small) {
				t.Errorf("ReadAll returned %v, want %v", got, small)
			}
			store, err := app.Open(t.Context())
			livetest.Check(t, err)
			r := browse.Reader{DB: pool, Schema: "daybook"}
			var tail []int64
			_, err = r.Tail(t.Context(), livetest.Engine(store), browse.TailQuery{Tenant: "a", Last: 50}, func(e browse.Event) error {
				tail = append(tail, e.Position.Ordinal())
				return nil
			})
			if want := small[len(small)-50:]; err != nil || !slices.Equal(tail, want) {
				t.Errorf("the tail is %v, %v, want %v", tail, err, want)
			}
			page, err := r.NewestEvents(t.Context(), browse.EventQuery{Tenant: "a", Limit: 100})
			if err != nil || len(page.Events) != len(small) || page.Partial {
				t.Errorf("listed %d events, %v, want all %d", len(page.Events), err, len(small))
			}
		})
	})
	if rows["events"] > size/10 {
		t.Errorf("three reads of %d events read %d rows of a log of %d", len(small), rows["events"], size)
	}

	for _, tenant := range []string{"a-b", "a0"} {
		var got []int64
		rows := rowsRead(t, pool, func() {
			withApp(func(app *daybook.App) {
				for page := []int64{0}; len(page) > 0; got = append(got, page...) {
					page = read(app, tenant, page[len(page)-1], eventstore.Filter{Limit: 100})
				}
			})
		})
		if want := stored(tenant, "true"); !slices.Equal(got, want) || rows["events"] > 2*size {
			t.Errorf("tenant %s: paging returned %d of %d events, and read %d rows of a log of %d", tenant, len(got), len(want), rows["events"], size)
		}
	}
}
