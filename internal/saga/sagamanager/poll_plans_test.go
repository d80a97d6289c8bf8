package sagamanager

import (
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook/internal/saga/store"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

// The plan outlives the statistics from which it was made, so it must not depend on them.
func TestPollKeepsAPlanThatSuitsTablesOfAnySize(t *testing.T) {
	t.Parallel()
	w := newScriptFixture(t, script(1))
	conn, err := w.pool.Acquire(t.Context())
	livetest.Check(t, err)
	defer conn.Release()
	for range 3 {
		_, err := store.Store{Schema: "daybook", Saga: "script"}.Poll(t.Context(), conn, []int{1}, 1, time.Minute)
		livetest.Check(t, err)
	}
	read := func(column string) string {
		return livetest.QueryValue[string](t, conn, "SELECT "+column+" FROM pg_prepared_statements WHERE statement LIKE $1", "%saga_plans%stuck_since%")
	}
	if got, want := read("custom_plans || ' custom, ' || generic_plans || ' generic'"), "0 custom, 3 generic"; got != want {
		t.Errorf("got the plans %q, want %q", got, want)
	}
	analyze := func() { w.exec("ANALYZE daybook.sagas, daybook.saga_plans, daybook.timers") }
	access := regexp.MustCompile(`Seq Scan|Bitmap|Sort|using \w+`)
	for step, change := range []func(){func() {}, analyze, func() { w.insertIdle(200) }, analyze} {
		change()
		plan := w.explain(read("statement"), store.PollPlans)
		found := slices.Compact(slices.Sorted(slices.Values(access.FindAllString(plan, -1))))
		if got, want := strings.Join(found, ", "), "using saga_plans_running, using sagas_held, using sagas_stuck, using timers_visible"; got != want {
			t.Errorf("step %d: the plan has %q, want %q:\n%s", step, got, want, plan)
		}
	}
}
