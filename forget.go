package daybook

import (
	"context"

	"github.com/daybook-go/daybook/eventstore/privacy/erasure"
)

// Forget erases the personal fields of a data subject, and records who asked and why. It cannot be undone.
// It waits for the workers, in whichever process they run. They also finish an erasure that was interrupted.
// See [erasure.Erasures.Forget].
func (a *App) Forget(ctx context.Context, subject, actor, reason string) (erasure.Status, error) {
	return a.Erasures().Forget(ctx, erasure.Request{Subject: subject, Actor: actor, Reason: reason})
}

// Erasures starts, lists, exports and imports erasures. It uses the pool passed to [New].
func (a *App) Erasures() *erasure.Erasures { return erasure.New(a.pool, a.cfg.Schema) }

// finishErasures waits for the unfinished erasures. It returns "" if there were none.
func (a *App) finishErasures(ctx context.Context) (work string, _ error) {
	for status, err := range a.Erasures().All(ctx) {
		if err == nil && !status.Complete() {
			work = "an erasure is pending: see `daybook erasure list`"
			_, err = a.Erasures().Forget(ctx, status.Request)
		}
		if err != nil {
			return work, err
		}
	}
	return work, nil
}

func (l lazyStore) Erasures(ctx context.Context) (uint64, error) {
	s, err := l.app.Open(ctx)
	if err != nil {
		return 0, err
	}
	return s.Erasures(ctx)
}
