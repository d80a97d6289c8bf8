package preflight

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/evolution/names"
	"github.com/daybook-go/daybook/internal/ops/findingstore"
	"github.com/daybook-go/daybook/internal/worker/service"
)

// BeforeMigrate runs the checks that come before Migrate opens the keys or follows any edit.
func (c *Checker) BeforeMigrate(ctx context.Context, pool *pgxpool.Pool, inDevelopment bool) error {
	_, err := c.firstRefusal(ctx, c.input(Target{Pool: pool, Development: inDevelopment}), beforeMigrate)
	return err
}

// Fit checks that a development database can follow an edit. isGone reports the names that the edit has removed. If there
// is no error, the returned function records the release's names and shapes.
func (c *Checker) Fit(ctx context.Context, pool *pgxpool.Pool, isGone func(names.Name) bool) (record func() error, _ error) {
	in := c.input(Target{Pool: pool, Development: true})
	in.isGone = isGone
	out, err := c.firstRefusal(ctx, in, onEdit)
	return out.record, err
}

// Migrate returns all reasons not to install the release. If there are none, the returned function records its names and
// shapes.
func (c *Checker) Migrate(ctx context.Context, pool *pgxpool.Pool) (record func() error, _ error) {
	in := c.input(Target{Pool: pool})
	in.migrated = true
	in.names = new(comparedNames)
	out, refusals := c.allRefusals(ctx, in, onMigrate)
	if err := ListMistakes(refusals...); err != nil {
		return nil, err
	}
	c.migratedNames.Store(in.names)
	return out.record, c.checkFindings(ctx, in, onMigrate)
}

// BeforeStart runs the checks that come before an App opens the keys.
func (c *Checker) BeforeStart(ctx context.Context, pool *pgxpool.Pool) error {
	_, err := c.firstRefusal(ctx, c.input(Target{Pool: pool}), beforeStart)
	return err
}

// Start checks that the store has what the release needs, and records its names and shapes.
func (c *Checker) Start(ctx context.Context, pool *pgxpool.Pool, store *postgres.Store) error {
	in := c.input(Target{Pool: pool, Store: store})
	in.names = new(comparedNames)
	out, err := c.firstRefusal(ctx, in, onStart)
	if err != nil {
		return err
	}
	if err := c.checkFindings(ctx, in, onStart); err != nil {
		return err
	}
	return ListMistakes(out.record())
}

// StartAfterMigrate is [Checker.Start] for a store that nobody has changed since this release's Migrate succeeded. Migrate
// has then checked the stored data, and installed and recorded the release, so only the findings can differ.
func (c *Checker) StartAfterMigrate(ctx context.Context, pool *pgxpool.Pool, store *postgres.Store) error {
	in := c.input(Target{Pool: pool, Store: store})
	in.names = c.migratedNames.Load()
	return c.checkFindings(ctx, in, onStart)
}

// Rerun repeats the checks whose result may have changed since [Checker.Start].
func (c *Checker) Rerun(ctx context.Context, pool *pgxpool.Pool) error {
	_, err := c.firstRefusal(ctx, c.input(Target{Pool: pool}), onRerun)
	return err
}

// Verdict is what the checks of Migrate and of a start would say.
type Verdict struct {
	Refusals []error
	// Findings are those that would only be logged.
	Findings []Finding
	// NewKeys are the tags and unique keys that would be installed.
	NewKeys []string
}

// Rehearse runs the checks of Migrate and of a start. It records nothing. hasTenants is set if the store has tenants.
func (c *Checker) Rehearse(ctx context.Context, pool *pgxpool.Pool, hasTenants bool) (verdict Verdict, _ error) {
	in := c.input(Target{Pool: pool})
	in.hasTenants = hasTenants
	out, refusals := c.allRefusals(ctx, in, onRehearsal)
	verdict.NewKeys = out.newKeys
	for _, err := range refusals {
		if _, inDatabase := errors.AsType[*pgconn.PgError](err); inDatabase || ctx.Err() != nil || service.Unavailable(err) {
			return verdict, err
		}
		verdict.Refusals = append(verdict.Refusals, err)
	}
	found, err := runChecks(ctx, in, c.stopping(onRehearsal, ifStrict))
	if err != nil {
		return verdict, err
	}
	for _, f := range slices.DeleteFunc(found, func(f Finding) bool { return f.Accepted }) {
		refused, err := refusedFindings(ctx, in, []Finding{f})
		if err != nil {
			return verdict, err
		}
		if in.Strict && len(refused) > 0 {
			verdict.Refusals = append(verdict.Refusals, refused...)
		} else {
			verdict.Findings = append(verdict.Findings, f)
		}
	}
	return verdict, nil
}

// firstRefusal runs the refusing checks of an occasion until one refuses.
func (c *Checker) firstRefusal(ctx context.Context, in input, now occasion) (out outcome, _ error) {
	for _, row := range c.stopping(now, always) {
		if err := row.refuse(ctx, in, &out); err != nil {
			return out, err
		}
	}
	return out, nil
}

// allRefusals runs all refusing checks of an occasion, so that one attempt shows everything that needs a correction.
func (c *Checker) allRefusals(ctx context.Context, in input, now occasion) (out outcome, refusals []error) {
	for _, row := range c.stopping(now, always) {
		err := row.refuse(ctx, in, &out)
		if each, ok := errors.AsType[several](err); ok {
			refusals = append(refusals, each...)
		} else if err != nil {
			refusals = append(refusals, err)
		}
	}
	return out, refusals
}

// checkFindings runs the start-up checks, and logs and stores their findings. With Config.Strict, it fails on any
// finding that is not accepted, a guess, or explained by a rollback.
func (c *Checker) checkFindings(ctx context.Context, in input, now occasion) error {
	checks := c.stopping(now, ifStrict)
	if !in.Strict {
		if _, err := c.refresh(ctx, in, checks); err != nil && ctx.Err() == nil {
			in.Logger.Warn("daybook: checking for findings failed", "error", ExplainDenied(err).Error())
		}
		return ctx.Err()
	}
	found, err := runChecks(ctx, in, checks)
	if err != nil {
		return err
	}
	refused, err := refusedFindings(ctx, in, found)
	if err != nil {
		return err
	}
	if len(refused) > 0 {
		return ListMistakes(refused...)
	}
	c.log.once(found)
	return storeFindings(ctx, in, findingstore.Start, found)
}

// refusedFindings returns an error for each finding that Config.Strict refuses. It writes nothing.
func refusedFindings(ctx context.Context, in input, found []Finding) (refused []error, err error) {
	for _, f := range found {
		allowed := f.Accepted || f.Guess || f.Suspicion
		if !allowed && f.AfterRollback {
			allowed, err = in.findingStore(in.Pool).StartedWithout(ctx, f)
			if err != nil {
				return nil, err
			}
		}
		if !allowed {
			refused = append(refused, fmt.Errorf("%w: %s: %s; to accept the risk, add %q to Config.Accept", ErrFinding, f.Cause, f.Remedy, f.ID()))
		}
	}
	return refused, nil
}
