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

func TestEmptyPartitionKeyIsInvalid(t *testing.T) {
	t.Parallel()
	fx := newFixture(t, Config{})
	fx.worker("orders").fail(fx.append("a", "x"), "odd")
	d, err := fx.letters.Discard(t.Context(), Sequence("orders", 1, "", ""), operator)
	if !errors.Is(err, eventstore.ErrInvalid) || len(d.Letters) != 0 {
		t.Errorf("Discard = %v, %v; want no dead letters and ErrInvalid", d.Letters, err)
	}
}

func TestSelectionsWorkInPoolerQueryModes(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	fx, ctx := newFixture(t, Config{}), t.Context()
	id := fx.worker("orders").fail(fx.append("a", "x"), "odd")
	want := must[Detail](t)(fx.letters.Show(ctx, id)).Letter
	want.Round = 0
	for _, mode := range []pgx.QueryExecMode{pgx.QueryExecModeExec, pgx.QueryExecModeSimpleProtocol} {
		cfg := fx.pool.Config()
		cfg.ConnConfig.DefaultQueryExecMode = mode
		l := must[*Letters](t)(tools.New(livetest.Connect(t, cfg), Config{}))
		group := OfGroup(must[[]Group](t)(l.Groups(ctx, Filter{}))[0].Fingerprint)
		plan := must[Plan](t)(l.Redrive(ctx, group, operator))
		livetest.Check(t, l.Cancel(ctx, plan.ID, operator))
		must[Discards](t)(l.Discard(ctx, group, operator))
		livetest.Check(t, l.Undo(ctx, id, operator))
		if got := must[Page](t)(l.List(ctx, Filter{})).Letters; plan.Items != 1 || !slices.Equal(got, []Letter{want}) {
			t.Errorf("%v: got %d items and dead letters %+v, want 1 and %+v", mode, plan.Items, got, want)
		}
	}
}
