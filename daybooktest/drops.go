package daybooktest

import (
	"context"
	"testing"
	"time"

	"github.com/daybook-go/daybook/internal/worker/sagadrops"
)

// logDropsTimeout is short, because a test may have made its database unavailable.
const logDropsTimeout = 2 * time.Second

// FailOnDrops makes the test fail, at its end, if a saga has dropped a start event, a delayed command or an answer. By
// default these are only logged. Config.Accept exempts a saga that drops events on purpose.
//
// A start event is dropped only while an earlier instance runs, so send overlapping commands before you call [App.Settle].
func (a *App) FailOnDrops(t testing.TB) {
	t.Helper()
	t.Cleanup(func() {
		t.Helper()
		if err := a.reportDrops(settleTimeout, t.Errorf); err != nil {
			t.Errorf("daybooktest: FailOnDrops: %v", err)
		}
	})
}

// logDrops shows the drops at the end of a test whose own logger has received the warnings.
func (a *App) logDrops(t testing.TB) {
	t.Cleanup(func() { _ = a.reportDrops(logDropsTimeout, t.Logf) })
}

func (a *App) reportDrops(timeout time.Duration, report func(format string, args ...any)) error {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	found, err := sagadrops.Findings(ctx, a.Pool, a.Describe().Schema)
	for _, f := range found {
		if !f.Accepted {
			report("daybooktest: %v", f)
		}
	}
	return err
}
