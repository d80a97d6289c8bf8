package browse

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/store/bulk"
	"github.com/daybook-go/daybook/saga/admin"
)

const maxChildEntries = 500

// NarrowTimeline replaces the timeline of e with the last 500 entries of one child and of all that is inside it. The
// error for an unknown child matches [ErrNotFound]. The key of e must include its tenant.
func (r Reader) NarrowTimeline(ctx context.Context, e *admin.Explanation, child string) error {
	const progressSQL = `SELECT progress FROM {schema}.sagas WHERE saga = $1 AND key = $2 AND run = $3`
	stored, err := pgx.CollectOneRow(r.query(ctx, progressSQL, e.Saga, e.Key, e.Run), pgx.RowTo[[]byte])
	var progress flow.Progress
	if err == nil {
		err = json.Unmarshal(stored, &progress)
	}
	if err != nil {
		return wrap("the children", err)
	}
	var children []string
	for _, step := range progress.Steps {
		if step.Kind == flow.KindChild {
			children = append(children, step.Name)
		}
	}
	if !slices.Contains(children, child) {
		known := cmp.Or(safetext.Shorten(strings.Join(children, ", "), 500), "none")
		return fmt.Errorf("child %.200q: %w; the children that have started are: %s", child, ErrNotFound, known)
	}
	nesting := flow.NestingOf(progress.Extra)
	const history = ` FROM {schema}.saga_history WHERE saga = $1 AND key = $2 AND run = $3`
	steps, err := pgx.CollectRows(r.query(ctx, `SELECT DISTINCT step`+history, e.Saga, e.Key, e.Run), pgx.RowTo[string])
	if err != nil {
		return wrap("the timeline", err)
	}
	steps = slices.DeleteFunc(steps, func(step string) bool { return step != child && !nesting.Covers(child, step) })
	var total int64
	e.Timeline, err = bulk.Collect(r.query(ctx, `
SELECT entry, at, kind, step, text, event, coalesce(nullif(position, 0)::text, ''), actor, reason, count(*) OVER ()`+history+`
   AND step = ANY ($4::text[]) ORDER BY entry DESC LIMIT $5`, e.Saga, e.Key, e.Run, steps, maxChildEntries), func(h *admin.Entry) []any {
		return []any{&h.Entry, &h.At, &h.Kind, &h.Step, &h.Text, &h.Event, &h.Position, &h.Actor, &h.Reason, &total}
	})
	slices.Reverse(e.Timeline)
	e.Earlier = total - int64(len(e.Timeline))
	return wrap("the timeline", err)
}
