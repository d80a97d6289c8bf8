package projection

import (
	"context"
	"sync/atomic"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// asRuntimeRole connects to the same database as a role that has only the standard runtime grants and write access to
// table.
func (w *fixture) asRuntimeRole(table string) *fixture {
	w.t.Helper()
	pool := livetest.RuntimeRole(w.t, w.pool, "", "GRANT USAGE ON SCHEMA readmodels", "GRANT SELECT, INSERT ON "+table)
	store := livetest.Store(w.t, pool, pgstore.Config{})
	return &fixture{w.t, pool, store}
}

// A role without DDL privileges can block a key, retry it, queue events behind it, wait for it and redrive it.
func TestParkingNeedsNoCreatePrivilege(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	var fixed atomic.Bool
	p := loggingProjection("without_rights", func(_ context.Context, _ pgx.Tx, e Event[added]) error {
		if e.Payload.N == 1 && !fixed.Load() {
			return errBad
		}
		return nil
	})
	w := newFixture(t, p).asRuntimeRole(p.Name)
	w.append("a", added{1}, added{2})
	w.start(w.runner(withFastRetries(Config{Attempts: 3, BatchSize: 2}), p))
	w.wait(w.append("b", added{10}), p)
	if letters := w.awaitParked(p.Name, 1); len(letters) != 1 || letters[0].Attempts != 3 {
		t.Errorf("got dead letters %+v, want one with 3 attempts", letters)
	}
	token := w.append("a", added{3})
	livetest.Eventually(t, "the new event is queued", func() bool {
		return queryValue[int](w, "SELECT coalesce(sum(queued), 0)::int FROM daybook.parked") == 2
	})
	mustBe[*ParkedError](t, w.waiter().WaitFor(t.Context(), token, p))
	fixed.Store(true)
	w.redrive(p.Name)
	livetest.Eventually(t, "the key resumes", func() bool { return w.waiter().WaitFor(t.Context(), token, p) == nil })
	if diff := cmp.Diff([]int64{10, 1, 2, 3}, loggedValues(w, p.Name)); diff != "" {
		t.Error(diff)
	}
	if _, err := w.pool.Exec(t.Context(), "CREATE TABLE daybook.mine (n int)"); err == nil {
		t.Error("the role may create tables")
	}
}
