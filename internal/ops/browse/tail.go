package browse

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
	"github.com/daybook-go/daybook/internal/pg/pagesize"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
)

const (
	pageEvents   = 1000
	tailLookback = 1_000_000
)

// TailQuery selects the end of the log.
type TailQuery struct {
	Categories, Types []string
	Tenant            string
	// After is the position to start after. If it is nil, the tail starts with the Last matches among the newest
	// million events.
	After *int64
	Last  int
	// Follow waits for new events until the context ends.
	Follow bool
	// NoMatch, if set, is called once when none of the searched events matches, before waiting for new ones.
	NoMatch func()
}

// Tail emits events in log order. It reads only up to the safe head, so it cannot skip an event that commits late.
// It returns the position to resume after, or -1 if it failed to start.
func (r Reader) Tail(ctx context.Context, store *postgres.Store, q TailQuery, emit func(Event) error) (int64, error) {
	filter := eventstore.Filter{Categories: q.Categories, Types: q.Types, PageBytes: pagesize.Bytes}
	if err := filter.Validate(); err != nil {
		return -1, err
	}
	head, err := store.SafeHead(ctx)
	if err != nil {
		return -1, err
	}
	after, err := r.tailStart(ctx, q, head.Ordinal())
	if err != nil {
		return -1, err
	}
	unmatched := q.NoMatch != nil
	if unmatched && q.After == nil && q.Last == 0 { // no stored event is emitted, so look for one
		q.Last = 1
		start, err := r.tailStart(ctx, q, head.Ordinal())
		if err != nil {
			return -1, err
		}
		unmatched = start == head.Ordinal()
	}
	reached := func(position int64) {
		if unmatched && position >= head.Ordinal() {
			unmatched = false
			q.NoMatch()
		}
	}
	reached(after)
	for log := store.Log(); q.Follow || after < head.Ordinal(); {
		page, err := log.ReadPage(ctx, eventstore.PositionAt(after), filter, pageEvents)
		if err != nil {
			return after, err
		}
		for _, e := range page.Events {
			if !q.Follow && e.Position.After(head) {
				reached(head.Ordinal())
				return after, nil
			}
			if q.Tenant != "" && e.Metadata.Tenant != q.Tenant {
				continue
			}
			if err := emit(r.event(e)); err != nil {
				return after, err
			}
			after, unmatched = e.Position.Ordinal(), false
		}
		reached(page.Through.Ordinal())
		if after = page.Through.Ordinal(); q.Follow {
			if err := log.Wait(ctx, page.Through); err != nil {
				return after, err
			}
		}
	}
	return after, nil
}

func (r Reader) tailStart(ctx context.Context, q TailQuery, head int64) (int64, error) {
	for _, category := range q.Categories {
		if err := checkCategory(category); err != nil {
			return 0, err
		}
	}
	if q.After != nil {
		end, err := r.logEnd(ctx)
		if err == nil && (*q.After < 0 || *q.After > end) {
			err = invalid("after", *q.After, "is outside the log", fmt.Sprintf("give a position from 0 to %d", end))
		}
		return *q.After, err
	}
	start, err := pgx.CollectOneRow(r.query(ctx, `
SELECT coalesce(min(position) - 1, $1::bigint) FROM (
  SELECT e.position FROM (SELECT * FROM {schema}.events WHERE position <= $1::bigint ORDER BY position DESC LIMIT $2) e
   WHERE `+upcast.SelectsSQL("$3::text[]")+` AND (cardinality($4::text[]) = 0 OR split_part(e.stream_id, '-', 1) = ANY ($4::text[]))
     AND $6::text IN ('', e.tenant)
   ORDER BY e.position DESC LIMIT $5) newest`,
		head, tailLookback, pgsql.NotNull(q.Types), pgsql.NotNull(q.Categories), q.Last, q.Tenant), pgx.RowTo[int64])
	return start, wrap("the newest events", err)
}
