package preflight

import (
	"context"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/app/wiring"
	"github.com/daybook-go/daybook/internal/base/finding"
	"github.com/daybook-go/daybook/internal/command/replaycheck"
	"github.com/daybook-go/daybook/internal/projection/viewcheck"
	"github.com/daybook-go/daybook/internal/store/development"
	"github.com/daybook-go/daybook/internal/store/eventlog"
)

// ReplayChecker returns the checker of decisions and folds. It is nil except under daybooktest and on a development database.
func (c *Checker) ReplayChecker() *replaycheck.Checker { return c.replayChecker.Load() }

// WatchReplays starts the checks of decisions and folds if the database is one for development, and otherwise returns nil.
// It asks through pool, and the checks read through lasting until stop is called.
func (c *Checker) WatchReplays(ctx context.Context, pool, lasting *pgxpool.Pool) (stop func()) {
	if marked, _ := development.IsMarked(ctx, pool); !marked { // every role can read the mark of a development database
		return nil
	}
	c.replayChecker.CompareAndSwap(nil, replaycheck.NewChecker(func(fault replaycheck.Fault) {
		found := []Finding{fault.Finding}
		finding.Accept(found, c.release.Accept)
		c.log.once(found)
	}))
	return c.release.purity(lasting, c.ReplayChecker()).Watch()
}

func (rel Release) purity(pool *pgxpool.Pool, checker *replaycheck.Checker) viewcheck.Purity {
	subjects, _ := wiring.InspectAll(rel.Program.Projections()) // validated with the wiring
	return viewcheck.Purity{Checker: checker, Log: eventlog.Reader{DB: pool, Schema: rel.Schema}, Subjects: subjects}
}

// replayFindings reports the code whose live state differs from a replay, on a development database.
func replayFindings(ctx context.Context, in input) (found []Finding, err error) {
	if !in.Development {
		return nil, nil
	}
	err = in.purity(in.Pool, in.replays).Check(ctx)
	for _, fault := range in.replays.Faults() {
		found = append(found, fault.Finding)
	}
	return found, err
}

// CheckReplays makes checker the result of [Checker.ReplayChecker]. The returned function replays the latest events.
func (c *Checker) CheckReplays(checker *replaycheck.Checker, pool *pgxpool.Pool) (replay func(context.Context) error) {
	c.replayChecker.Store(checker)
	return func(ctx context.Context) error {
		purity := c.release.purity(pool, c.ReplayChecker())
		purity.OpenKeys = func(ctx context.Context) (func(), error) {
			keys, err := c.release.Program.OpenKeys(ctx, pool, c.release.Privacy)
			if keys == nil {
				return func() {}, err
			}
			return keys.Close, err
		}
		return purity.Check(ctx)
	}
}
