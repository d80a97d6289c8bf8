package window

import (
	"context"
	"fmt"
	"iter"
	"reflect"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/base/inner"
	"github.com/daybook-go/daybook/internal/command/replaycheck"
	"github.com/daybook-go/daybook/internal/projection/mapping"
	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/projection/viewcheck"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// recount yields the rows that the log produces when no event is late, by key and start. It holds about maxRows rows,
// or all sessions of one key, and reads the log again for the rest.
func (s *spec[S]) recount(ctx context.Context, log eventstore.AllReader, maxRows int) iter.Seq2[Row[S], error] {
	return func(yield func(Row[S], error) bool) {
		var through eventstore.Position
		for from := new(rowID); from != nil; {
			p := &recountPass[S]{engine: s.newEngine(&clock{}), tenant: tenancy.From(ctx), from: *from, maxRows: maxRows}
			p.wanted = p.covers
			var err error
			if through, err = p.read(ctx, log, through); err != nil {
				yield(Row[S]{}, fmt.Errorf("window: recount %q: %w", s.Name, err))
				return
			}
			for _, e := range p.sorted() {
				e.markFired()
				if !yield(e.Row, nil) {
					return
				}
			}
			from = p.ceiling
		}
	}
}

// recountPass computes the rows in [from, ceiling).
type recountPass[S any] struct {
	*engine[S]
	tenant  string
	from    rowID
	ceiling *rowID // nil while all remaining rows fit
	maxRows int
}

func (p *recountPass[S]) covers(id rowID) bool {
	return id.compare(p.from) >= 0 && (p.ceiling == nil || id.compare(*p.ceiling) < 0)
}

// read folds the log up to through, or to its end if through is zero. It returns the last position read.
func (p *recountPass[S]) read(ctx context.Context, log eventstore.AllReader, through eventstore.Position) (last eventstore.Position, _ error) {
	for e, err := range log.ReadAll(ctx, eventstore.Position{}, eventstore.Filter{Types: p.types}) {
		if err != nil {
			return last, err
		}
		if !through.IsZero() && e.Position.After(through) {
			break
		}
		if err := p.count(&e); err != nil {
			return last, fmt.Errorf("event %q at position %s: %w", e.Type, e.Position, err)
		}
		if len(p.rows) > p.maxRows {
			p.lowerCeiling()
		}
		last = e.Position
	}
	return last, nil
}

func (p *recountPass[S]) count(e *eventstore.RecordedEvent) error {
	if owner := tenancy.Of(&e.EventData); owner != "" && p.tenant == "" {
		return tenancy.ErrMissing
	} else if owner != "" && owner != p.tenant {
		return nil
	}
	items, err := p.decodeEvent(nil, e, 0)
	for i := 0; i < len(items) && err == nil; i++ {
		if items[i].fold != nil {
			err = p.add(&items[i])
		}
	}
	return err
}

// lowerCeiling leaves the upper half of the rows to a later pass. A key's sessions can still merge, so they stay together.
func (p *recountPass[S]) lowerCeiling() {
	rows := p.sorted()
	ceiling := rows[len(rows)/2].id()
	if p.sessions {
		ceiling.start = 0
		if ceiling.key == rows[0].Key {
			ceiling.key += "\x00" // the next possible key
		}
	}
	for _, e := range rows {
		if e.id().compare(ceiling) >= 0 {
			p.ceiling = &ceiling
			delete(p.rows, e.id())
			delete(p.byKey, e.Key)
		}
	}
	p.maxRows = max(p.maxRows, 2*len(p.rows))
}

func (v *View[S]) subject() viewcheck.Subject {
	schema := versions.Build{Ref: registry.Ref(v.ConsumerRef())}.Storage()
	s := viewcheck.Subject{
		Table: v.rows.in(schema).Quoted, Keys: viewcheck.Keys{}, SharedIDs: v.spec.SharedIDs,
		NewSample: func() viewcheck.Sample { return &sample[S]{view: v, schema: schema} },
	}
	s.Fold.Start = v.startReplay
	for event, fold := range v.spec.folds {
		if name, _ := inner.Of(v.spec.Events).TypeName(event); viewcheck.ReturnsID(fold.keyOf) {
			s.Keys.Add(viewcheck.LikelyID, v.spec.Events.StoredTypes(name)...)
		}
	}
	return s
}

// startReplay returns a recount of all windows. With tenants, it counts the tenant of the first event.
func (v *View[S]) startReplay() replaycheck.Run {
	var recount recountPass[S]
	recount.engine = v.spec.newEngine(&clock{})
	recount.wanted = func(rowID) bool { return true }
	return replaycheck.Run{
		State: func() any {
			values := map[rowID]S{}
			for id, e := range recount.rows {
				values[id] = e.Value
			}
			return values
		},
		Apply: func(e eventstore.RecordedEvent) error {
			if recount.tenant == "" {
				recount.tenant = tenancy.Of(&e.EventData)
			}
			return recount.count(&e)
		},
	}
}

// sampleSQL selects the first and last windows. It leaves out those that a late event has missed, because a recount
// would include that event.
const sampleSQL = `
SELECT {columns} FROM {table} x
 WHERE (x.key, x.window_start) IN (
         (SELECT key, window_start FROM {table} a ORDER BY key, window_start LIMIT $1) UNION
         (SELECT key, window_start FROM {table} z ORDER BY key DESC, window_start DESC LIMIT $1))
   AND NOT EXISTS (SELECT FROM {late} l WHERE l.key = x.key AND l.at >= x.window_start AND l.at < x.window_end AND l.reason = 'late')`

// sample implements [viewcheck.Sample] with a recount of a few stored windows.
type sample[S any] struct {
	view    *View[S]
	schema  string
	stored  []Row[S]
	recount recountPass[S]
}

// Load implements [viewcheck.Sample]. With tenants, it samples the tenant of the first event.
func (s *sample[S]) Load(ctx context.Context, tx pgx.Tx, events []eventstore.RecordedEvent) error {
	v, args := s.view, []any{viewcheck.SampleRows}
	table, late := v.rows.in(s.schema), v.late.in(s.schema).Quoted
	sql := sampleSQL
	if tenants, err := tenantsql.HasTenants(ctx, tx, v.ConsumerRef().Store); err != nil {
		return err
	} else if tenants {
		if s.recount.tenant = "(none)"; len(events) > 0 {
			s.recount.tenant = tenancy.Of(&events[0].EventData)
		}
		sql, late = strings.ReplaceAll(sql, "{table}", mapping.RowsOf(table.Quoted, "$2::text")), mapping.RowsOf(late, "$2::text")
		args = append(args, s.recount.tenant)
	}
	rows, _ := tx.Query(ctx, strings.Replace(expand(sql, table, false), "{late}", late, 1), args...)
	defer rows.Close()
	s.recount.engine = v.spec.newEngine(&clock{})
	s.recount.wanted = func(id rowID) bool {
		return slices.ContainsFunc(s.stored, func(r Row[S]) bool {
			start := r.Start.UnixMicro()
			return r.Key == id.key && (id.start == start || v.spec.sessions && start < id.start && id.start < r.End.UnixMicro())
		})
	}
	return v.rows.into(&s.stored)(rows)
}

// Keys implements [viewcheck.Sample]. The streams of a window's events are unknown.
func (s *sample[S]) Keys() []string { return nil }

// Fold implements [viewcheck.Sample].
func (s *sample[S]) Fold(events []eventstore.RecordedEvent) error {
	for i := range events {
		if err := s.recount.count(&events[i]); err != nil {
			return err
		}
	}
	return nil
}

// Compare implements [viewcheck.Sample].
func (s *sample[S]) Compare() (all []viewcheck.Comparison) {
	for _, r := range s.stored {
		e := s.recount.rows[rowID{r.Key, r.Start.UnixMicro()}]
		same := e != nil && e.End.Equal(r.End) && s.view.rows.value.Same(reflect.ValueOf(&e.Value).Elem(), reflect.ValueOf(&r.Value).Elem())
		all = append(all, viewcheck.Comparison{Different: !same, Shared: true})
	}
	return all
}
