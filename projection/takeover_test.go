package projection

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// A failure in a worker that has lost its lease does not stop the projection. The worker stands by, and resumes when
// the lease is free.
func TestReplacedWorkerDoesNotStopProjection(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	var w *fixture
	var replaced atomic.Bool
	p := loggingProjection("replaced", func(context.Context, pgx.Tx, Event[added]) error {
		if replaced.CompareAndSwap(false, true) {
			w.exec(`UPDATE daybook.segments SET epoch = epoch + 1, owner = 'another', expires_at = clock_timestamp() + interval '300 ms'
				WHERE consumer = 'replaced'`)
			return errors.New("failure in a replaced worker")
		}
		return nil
	})
	w = newFixture(t, p)
	token := w.append("s", added{1})
	r := w.runner(Config{OnFailure: Stop, Attempts: 1}, p)
	w.start(r)
	w.wait(token, p)
	// The waiter can see the commit in the database before the worker has its reply.
	livetest.Eventually(t, "the projection is ready", func() bool { return r.Health(t.Context()).Ready })
}
