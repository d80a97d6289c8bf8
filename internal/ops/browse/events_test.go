package browse

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

const insertEvents = `
INSERT INTO {schema}.events (version, recorded_at, id, partition, stream_id, type, data)
SELECT 1, to_timestamp(n * 37 % 100), gen_random_uuid(), 0, 'c' || n % 3 || '-' || n, 't' || n % 7, '' FROM generate_series($1::int, $2::int) n`

func TestEventsAreFilteredAndPaged(t *testing.T) {
	testscale.Long(t)
	r, _, pool := newStore(t)
	if p, err := r.NewestEvents(t.Context(), EventQuery{}); err != nil || len(p.Events) != 0 || p.Earlier != 0 || p.Warning() != "" {
		t.Fatalf("got %+v, %v; want an empty page", p, err)
	}
	const total = 250 // in three table partitions, with times that do not rise
	livetest.Exec(t, pool, pgsql.Expand(insertEvents, r.Schema), 1, total)
	selects := func(names []string, name string) bool { return len(names) == 0 || slices.Contains(names, name) }
	for _, indexed := range []bool{false, true} {
		if indexed {
			livetest.Check(t, postgres.IndexEvents(t.Context(), pool, r.Schema))
		}
		for _, q := range []EventQuery{
			{}, {Types: []string{"t1", "t5", "t1"}}, {Categories: []string{"c0", "c2"}}, {Types: []string{"t2", "t3"}, Categories: []string{"c1"}},
			{Since: time.Unix(10, 0), Until: time.Unix(20, 0)}, {Categories: []string{"c1"}, Since: time.Unix(90, 0)}, {Types: []string{"t"}},
		} {
			var got, want []int64
			for n := int64(total); n > 0; n-- {
				if at := time.Unix(n*37%100, 0); selects(q.Types, fmt.Sprint("t", n%7)) && selects(q.Categories, fmt.Sprint("c", n%3)) &&
					!at.Before(q.Since) && (q.Until.IsZero() || at.Before(q.Until)) {
					want = append(want, n)
				}
			}
			q.Limit, q.Scan = 9, 40
			for more := true; more; more = q.Before != 0 {
				p, err := r.NewestEvents(t.Context(), q)
				livetest.Check(t, err)
				for _, e := range p.Events {
					got = append(got, e.Position.Ordinal())
				}
				if q.Before = p.Earlier; (p.Warning() != "") != (p.Earlier != 0 && len(p.Events) < q.Limit) {
					t.Errorf("%+v: got the warning %q for %d events", q, p.Warning(), len(p.Events))
				}
			}
			if !slices.Equal(got, want) {
				t.Errorf("indexed %t, %+v: got %v, want %v", indexed, q, got, want)
			}
		}
		if p, err := r.NewestEvents(t.Context(), EventQuery{Types: []string{"t"}, Scan: 40}); err != nil || p.Partial == indexed {
			t.Errorf("indexed %t: got %+v, %v; want a partial search only without the index", indexed, p, err)
		}
	}
	for _, q := range []EventQuery{{Limit: 1001}, {Before: -1}, {Types: []string{"\x00"}}, {Categories: []string{"c-1"}}, {Since: time.Unix(2, 0), Until: time.Unix(1, 0)}} {
		if _, err := r.NewestEvents(t.Context(), q); !errors.Is(err, eventstore.ErrInvalid) {
			t.Errorf("%+v: got %v, want ErrInvalid", q, err)
		}
	}
}

func TestEventsStopBeforeOpenAppend(t *testing.T) {
	r, store, pool := newStore(t)
	add(t, store, "order-1", "", 2)
	tx, err := pool.Begin(t.Context())
	livetest.Check(t, err)
	defer func() { _ = tx.Rollback(t.Context()) }()
	_, err = tx.Exec(t.Context(), pgsql.Expand(insertEvents, r.Schema), 1, 1)
	livetest.Check(t, err)
	add(t, store, "order-2", "", 1)
	if p, err := r.NewestEvents(t.Context(), EventQuery{}); err != nil || len(p.Events) != 2 || !p.Withheld {
		t.Errorf("got %+v, %v; want 2 events, and the last one withheld", p, err)
	}
	livetest.Check(t, tx.Commit(t.Context()))
	if p, err := r.NewestEvents(t.Context(), EventQuery{}); err != nil || len(p.Events) != 4 || p.Withheld {
		t.Errorf("got %+v, %v; want all 4 events", p, err)
	}
}
