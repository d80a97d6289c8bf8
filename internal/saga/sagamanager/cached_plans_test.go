package sagamanager

import (
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/saga/store"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
)

func TestLockUsesCachedPlan(t *testing.T) {
	t.Parallel()
	var b pgx.Batch
	for range 10 {
		store.Store{Saga: "script"}.Lock(&b, []string{"key"}, nil, nil, func(store.Row) {})
	}
	var plans [2]int
	b.Queue("SELECT generic_plans, custom_plans FROM pg_prepared_statements WHERE statement = $1", b.QueuedQueries[1].SQL).
		QueryRow(func(row pgx.Row) error { return row.Scan(&plans[0], &plans[1]) })
	if err := pgtest.New(t).SendBatch(t.Context(), &b).Close(); err != nil {
		t.Fatal(err)
	}
	mustEqual(t, plans, [2]int{10, 0})
}
