package daybooktest

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/daybook-go/daybook/internal/app/instrument/appview"
	"github.com/daybook-go/daybook/internal/base/finding"
	"github.com/daybook-go/daybook/internal/evolution/shapecheck"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/worker/sagadrops"
)

// logDropsTimeout is short, because a test may have made its database unavailable.
const logDropsTimeout = 2 * time.Second

// FailOnDrops makes the test fail, at its end, if a saga has dropped an answer. By default that is only logged. An
// answer whose key still has no instance then counts as dropped. Config.Accept exempts a saga that drops answers on purpose.
func (a *App) FailOnDrops(t testing.TB) {
	t.Helper()
	t.Cleanup(func() {
		t.Helper()
		if err := errors.Join(a.reportDrops(settleTimeout, t.Errorf), a.failForEarlyAnswers(t)); err != nil {
			t.Errorf("daybooktest: FailOnDrops: %v", err)
		}
	})
}

// failForEarlyAnswers finds a wrong key, which an App reports only after it has kept the answer for a day.
func (a *App) failForEarlyAnswers(t testing.TB) error {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), settleTimeout)
	defer cancel()
	all, err := shapecheck.ListEarlyAnswers(ctx, a.Pool, appview.Of(a).Schema)
	for _, early := range all {
		found := []finding.Finding{flow.AnswerUnmatched.Finding(early.Saga, early.Count)}
		if a.cfg != nil {
			finding.Accept(found, slices.Concat(a.cfg.Accept, a.cfg.Sagas.Accept))
		}
		if !found[0].Accepted {
			t.Errorf("daybooktest: saga %q has answers for the keys %q, which have no instance: %s", early.Saga, early.Keys, found[0].Remedy)
		}
	}
	return err
}

// logDrops shows the drops at the end of a test whose own logger has received the warnings.
func (a *App) logDrops(t testing.TB) {
	t.Cleanup(func() { _ = a.reportDrops(logDropsTimeout, t.Logf) })
}

func (a *App) reportDrops(timeout time.Duration, report func(format string, args ...any)) error {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	found, err := sagadrops.Findings(ctx, a.Pool, appview.Of(a).Schema)
	for _, f := range found {
		if !f.Accepted {
			report("daybooktest: %v", f)
		}
	}
	return err
}
