package admin

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

func TestOperationsWorkInPoolerQueryModes(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w, ctx := newFixture(t), t.Context()
	w.addInstance(flow.Running)
	w.enqueue(w.send("take-payment", flow.Do, "payment.take", "payment-812", noon), "payment.take", "payment-812", noon)
	for _, mode := range []pgx.QueryExecMode{pgx.QueryExecModeExec, pgx.QueryExecModeSimpleProtocol} {
		cfg, o := w.pool.Config(), w.operator()
		cfg.ConnConfig.DefaultQueryExecMode = mode
		o.DB = livetest.Connect(t, cfg)
		running := Filter{Saga: "checkout", State: "running", Older: time.Second}
		for _, f := range []Filter{running, {Saga: "checkout", Stuck: true}} {
			if page, err := List(ctx, o.DB, f); err != nil || len(page.Sagas) != 1 || page.Sagas[0].StartedAt != noon {
				t.Errorf("%v: list of %s: %+v, %v", mode, f, page, err)
			}
		}
		if names, err := (internals{}).Names(ctx, o.DB); err != nil || !slices.Equal(names, []string{"checkout"}) {
			t.Errorf("%v: names %q, %v", mode, names, err)
		}
		if counts, err := Counts(ctx, o.DB); err != nil || len(counts) != 1 || counts[0].Running != 1 {
			t.Errorf("%v: counts %+v, %v", mode, counts, err)
		}
		plan, err := o.Pause(ctx, Matching(running))
		if err != nil || w.items(plan.ID) != "1 812/1 open" {
			t.Fatalf("%v: plan %+v, %v", mode, plan, err)
		}
		_, err = o.CancelPlan(ctx, plan.ID)
		livetest.Check(t, err)
	}
}

// Plans are stored at read committed. At repeatable read, the second operator would not see the first one's plan.
func TestConcurrentPlansShareNoInstanceAtAnyDefaultIsolation(t *testing.T) {
	t.Parallel()
	w, ctx := newFixture(t), t.Context()
	w.addInstance(flow.Running)
	tx, err := w.pool.Begin(ctx)
	livetest.Check(t, err)
	defer func() { _ = tx.Rollback(ctx) }()
	cfg := w.pool.Config()
	cfg.ConnConfig.RuntimeParams["default_transaction_isolation"] = "repeatable read"
	first, second := w.operator(), w.operator()
	first.DB, second.DB = tx, livetest.Connect(t, cfg)

	_, err = first.Pause(ctx, Of("checkout", "812"))
	livetest.Check(t, err)
	result := make(chan error, 1)
	go func() {
		_, err := second.Cancel(ctx, Of("checkout", "812"))
		result <- err
	}()
	livetest.Until(t, w.pool, "the second operator waits",
		`SELECT EXISTS (SELECT FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'advisory')`)
	livetest.Check(t, tx.Commit(ctx))
	if err := <-result; !errors.Is(err, ErrOperatorRefused) {
		t.Errorf("second plan: %v, want a refusal", err)
	}
}
