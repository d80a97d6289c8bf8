package deadletter

import (
	"errors"
	"slices"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

func TestAnEmptySequenceSelectsNothing(t *testing.T) {
	t.Parallel()
	w := newWorld(t, Config{})
	w.worker("orders").fail(w.append("a", "x"), "odd")
	d, err := w.letters.Discard(t.Context(), Sequence("orders", 1, "", ""), ann)
	if !errors.Is(err, eventstore.ErrInvalid) || len(d.Letters) != 0 {
		t.Errorf("discarded %v, %v", d.Letters, err)
	}
}

func TestSelectionsWorkInPoolerQueryModes(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w, ctx := newWorld(t, Config{}), t.Context()
	id := w.worker("orders").fail(w.append("a", "x"), "odd")
	want := must[Detail](t)(w.letters.Show(ctx, id)).Letter
	want.Round = 0
	for _, mode := range []pgx.QueryExecMode{pgx.QueryExecModeExec, pgx.QueryExecModeSimpleProtocol} {
		cfg := w.pool.Config()
		cfg.ConnConfig.DefaultQueryExecMode = mode
		l := must[*Letters](t)(New(livetest.Connect(t, cfg), Config{}))
		group := OfGroup(must[[]Group](t)(l.Groups(ctx, Filter{}))[0].Fingerprint)
		plan := must[Plan](t)(l.Redrive(ctx, group, ann))
		livetest.Check(t, l.Cancel(ctx, plan.ID, ann))
		must[Discards](t)(l.Discard(ctx, group, ann))
		livetest.Check(t, l.Undo(ctx, id, ann))
		if got := must[Page](t)(l.List(ctx, Filter{})).Letters; plan.Items != 1 || !slices.Equal(got, []Letter{want}) {
			t.Errorf("%v: %d items, letters %+v, want %+v", mode, plan.Items, got, want)
		}
	}
}
