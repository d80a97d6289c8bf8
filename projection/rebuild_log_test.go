package projection

import (
	"context"
	"testing"
	"time"

	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/worker/consumer"
	"github.com/daybook-go/daybook/internal/worker/lease"
	"github.com/daybook-go/daybook/internal/worker/service"
)

// A shadow's worker outlives its rows until the supervisor's next poll.
func TestWorkerOfAFinishedRebuildLogsNoWarning(t *testing.T) {
	t.Parallel()
	w := newFixture(t, tallyView(1))
	d := deployment{fixture: w, owner: w}
	d.rebuild()
	builds := d.storedBuilds()
	livetest.Check(t, versions.Cancel(t.Context(), w.pool, "daybook", "tally"))

	conns, err := service.Open(w.pool, w.pool.Config(), 4)
	livetest.Check(t, err)
	t.Cleanup(conns.Close)
	s := &supervisor{runner: w.runner(Config{Lease: time.Second}, tallyView(1)), conns: conns}
	worker := consumer.New(s.spec(s.definitionOf(builds[0]), builds[0], builds), s.source, s.cfg)
	livetest.Start(t, func(ctx context.Context) error { return consumer.Run(ctx, conns, worker) })
	livetest.Eventually(t, "the worker has looked for its segment", func() bool { return worker.Status().Reason != "" })
	if status := worker.Status(); status.State != lease.Standby {
		t.Errorf("the worker is %s (%s), which is logged as a warning", status.State, status.Reason)
	}
}
