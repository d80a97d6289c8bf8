package window

import (
	"context"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/ops/finding"
	"github.com/daybook-go/daybook/internal/ops/viewcheck"
	"github.com/daybook-go/daybook/internal/versions"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

func (v *View[S]) subject() viewcheck.Subject {
	schema := versions.Build{Ref: registry.Ref(v.ConsumerRef())}.Storage()
	s := viewcheck.Subject{
		Table: v.rows.in(schema).Quoted, Keys: viewcheck.Keys{},
		NewSample: func() viewcheck.Sample { return &sample[S]{view: v, schema: schema} },
	}
	for event, fold := range v.spec.folds {
		if name, _ := v.spec.Events.TypeName(event); viewcheck.ReturnsID(fold.keyOf) {
			s.Keys.Add(viewcheck.LikelyID, v.spec.Events.StoredTypes(name)...)
		}
	}
	if v.spec.Windows.startsOnThursday() {
		s.Findings = append(s.Findings, finding.Finding{
			Code: "window-starts-on-thursday", Subject: v.spec.Name,
			Cause:  fmt.Sprintf("the weekly windows of projection %q start on Thursday, like the Unix epoch", v.spec.Name),
			Remedy: "for calendar weeks use window.Weeks or Offset(4 * 24 * time.Hour) in a new Version; to keep Thursday add Offset(0)",
		})
	}
	return s
}

// sampleSQL selects the first and last windows. It leaves out those that a late event has missed, because a recount
// would include that event.
const sampleSQL = `
SELECT {columns} FROM {table} x
 WHERE (x.key, x.window_start) IN (
         (SELECT key, window_start FROM {table} ORDER BY key, window_start LIMIT $1) UNION
         (SELECT key, window_start FROM {table} ORDER BY key DESC, window_start DESC LIMIT $1))
   AND NOT EXISTS (SELECT FROM {late} l WHERE l.key = x.key AND l.at >= x.window_start AND l.at < x.window_end AND l.reason = 'late')`

// sample implements [viewcheck.Sample] with a recount of a few stored windows.
type sample[S any] struct {
	view    *View[S]
	schema  string
	stored  []Row[S]
	recount recountPass[S]
}

// Load implements [viewcheck.Sample].
func (s *sample[S]) Load(ctx context.Context, tx pgx.Tx, _ []eventstore.RecordedEvent) error {
	v := s.view
	rows, _ := tx.Query(ctx, strings.Replace(expand(sampleSQL, v.rows.in(s.schema)), "{late}", v.late.in(s.schema).Quoted, 1), viewcheck.SampleRows)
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
