package browse

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pagesize"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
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
	// million events, or among all events of a small tenant.
	After *int64
	Last  int
	// Follow waits for new events until the context ends.
	Follow bool
	// NoMatch, if set, is called once when none of the searched events matches, before waiting for new ones.
	NoMatch func()
}

// ofTenant returns the query for the matches in (after, through]. q must have a tenant.
func (q TailQuery) ofTenant(after, through int64) eventlog.TenantQuery {
	return eventlog.TenantQuery{Tenant: q.Tenant, After: after, Through: through, Filter: eventstore.Filter{Categories: q.Categories, Types: q.Types}}
}

// Tail emits events in log order. It reads only up to the safe head, so it cannot skip an event that commits late.
// It returns the position to resume after, or -1 if there is none.
func (r Reader) Tail(ctx context.Context, store *pgstore.Store, q TailQuery, emit func(Event) error) (int64, error) {
	filter := eventstore.Filter{Categories: q.Categories, Types: q.Types, PageBytes: pagesize.Bytes}
	if err := filter.Validate(); err != nil {
		return -1, err
	}
	if err := r.checkPresent(ctx, q.Tenant); err != nil {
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
	if q.Tenant != "" && after < head.Ordinal() {
		for e, err := range r.log().Matching(ctx, q.ofTenant(after, head.Ordinal())) {
			if err != nil {
				return after, err
			}
			if err := emit(r.event(e)); err != nil {
				return after, err
			}
			after = e.Position.Ordinal()
			unmatched = false
		}
		after = head.Ordinal()
		reached(after)
	}
	for log := store.Log(); q.Follow || after < head.Ordinal(); {
		page, err := log.ReadPage(tenancy.WholeLog(ctx), eventstore.PositionAt(after), filter, pageEvents)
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
			if err := r.checkPresent(ctx, q.Tenant); errors.Is(err, errTenantGone) {
				return -1, err
			} else if err != nil {
				return after, err
			}
		}
	}
	return after, nil
}

var errTenantGone = errors.New("this store gets no more events of the tenant")

// checkPresent returns errTenantGone if tenant has left the store or was deleted.
func (r Reader) checkPresent(ctx context.Context, tenant string) error {
	if tenant == "" {
		return nil
	}
	row, err := tenantsql.Table{DB: r.DB, Schema: r.Schema}.Get(ctx, tenant)
	switch row.State {
	case tenancy.Left:
		return fmt.Errorf("%w: %q has moved: start again on its new shard", errTenantGone, tenant)
	case tenancy.Deleting, tenancy.Deleted:
		return fmt.Errorf("%w: %q was deleted", errTenantGone, tenant)
	}
	return err
}

func (r Reader) tailStart(ctx context.Context, q TailQuery, head int64) (int64, error) {
	for _, category := range q.Categories {
		if err := checkCategory(category); err != nil {
			return 0, err
		}
	}
	if q.After != nil {
		end, err := r.log().End(ctx)
		if err != nil {
			return 0, wrap("the end of the log", err)
		}
		if *q.After < 0 || *q.After > end {
			err = invalid("after", *q.After, "is outside the log", fmt.Sprintf("give a position from 0 to %d", end))
		}
		return *q.After, err
	}
	if q.Tenant != "" {
		positions, _, err := r.log().ListTenant(ctx, q.ofTenant(0, head), eventlog.SmallTenant)
		if err != nil {
			return 0, wrap("the newest events", err)
		}
		if positions != nil {
			return append(positions, head+1)[max(len(positions)-q.Last, 0)] - 1, nil
		}
	}
	start, err := pgx.CollectOneRow(r.query(ctx, `
SELECT coalesce(min(position) - 1, $1::bigint) FROM (
  SELECT e.position FROM `+eventlog.LatestSQL("e.*", "$1::bigint", "$2")+` e
   WHERE `+upcast.SelectsSQL("$3::text[]")+` AND (cardinality($4::text[]) = 0 OR split_part(e.stream_id, '-', 1) = ANY ($4::text[]))
     AND $6::text IN ('', e.tenant)
   ORDER BY e.position DESC LIMIT $5) newest`,
		head, tailLookback, pgsql.NotNull(q.Types), pgsql.NotNull(q.Categories), q.Last, q.Tenant), pgx.RowTo[int64])
	return start, wrap("the newest events", err)
}
