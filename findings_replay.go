package daybook

import (
	"context"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/ops/finding"
	"github.com/daybook-go/daybook/internal/ops/viewcheck"
	"github.com/daybook-go/daybook/internal/pg/development"
	"github.com/daybook-go/daybook/internal/pg/eventlog"
	"github.com/daybook-go/daybook/internal/replaycheck"
)

// ReplayChecker implements [replaycheck.Source].
func (l lazyStore) ReplayChecker() *replaycheck.Checker { return l.app.replayChecker.Load() }

// watchReplays starts the checks of decisions and folds if the database is one for development.
func (a *App) watchReplays(ctx context.Context, pool *pgxpool.Pool, r *runtime) {
	if marked, _ := development.IsMarked(ctx, pool); !marked { // every role can read the mark of a development database
		return
	}
	a.replayChecker.CompareAndSwap(nil, replaycheck.NewChecker(func(fault replaycheck.Fault) {
		found := []Finding{fault.Finding}
		finding.Accept(found, a.cfg.Accept)
		a.logFindings(found)
	}))
	r.stopReplays = a.purity(a.pool).Watch()
}

func (a *App) purity(pool *pgxpool.Pool) viewcheck.Purity {
	subjects, _ := inspectAll(a.wiring.Projections()) // validated with the wiring
	return viewcheck.Purity{Checker: a.replayChecker.Load(), Log: eventlog.Reader{DB: pool, Schema: a.cfg.Schema}, Subjects: subjects}
}

// replayFindings reports the code whose live state differs from a replay, on a development database.
func (a *App) replayFindings(ctx context.Context, pool *pgxpool.Pool) (found []Finding, err error) {
	if r := a.opened.Load(); r == nil || r.stopReplays == nil {
		return nil, nil
	}
	err = a.purity(pool).Check(ctx)
	for _, fault := range a.replayChecker.Load().Faults() {
		found = append(found, fault.Finding)
	}
	return found, err
}

// checkReplays implements the field CheckReplays of [App.Describe].
func (a *App) checkReplays(checker *replaycheck.Checker) (replay func(context.Context) error) {
	a.replayChecker.Store(checker)
	return func(ctx context.Context) error {
		purity := a.purity(a.pool)
		purity.OpenKeys = func(ctx context.Context) (func(), error) {
			keys, err := a.openKeys(ctx, a.pool)
			if keys == nil {
				return func() {}, err
			}
			return keys.Close, err
		}
		return purity.Check(ctx)
	}
}
