package preflight

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/evolution/names"
	"github.com/daybook-go/daybook/internal/store/pgstore"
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
	in.installs = true
	in.names = new(comparedNames)
	out, err := c.admit(ctx, in, onMigrate)
	c.migratedNames.Store(in.names)
	return out.record, err
}

// AfterMigrate returns the faults that the installation has not repaired, or has caused.
func (c *Checker) AfterMigrate(ctx context.Context, pool *pgxpool.Pool) error {
	j, err := c.judge(ctx, c.input(Target{Pool: pool}), afterMigrate)
	return cmp.Or(err, ListMistakes(j.refusals...))
}

// BeforeStart runs the checks that come before an App opens the keys.
func (c *Checker) BeforeStart(ctx context.Context, pool *pgxpool.Pool) error {
	_, err := c.firstRefusal(ctx, c.input(Target{Pool: pool}), beforeStart)
	return err
}

// Start checks that the store has what the release needs, and records its names and shapes.
func (c *Checker) Start(ctx context.Context, pool *pgxpool.Pool, store *pgstore.Store) error {
	in := c.input(Target{Pool: pool, Store: store})
	in.names = new(comparedNames)
	out, err := c.admit(ctx, in, onStart)
	if err != nil {
		return err
	}
	if err := out.record(); err != nil {
		return ListMistakes(err)
	}
	return recordStart(ctx, in)
}

func recordStart(ctx context.Context, in input) error {
	return unlessReadOnly(in.findingStore(in.Pool).RecordStart(ctx))
}

// StartAfterMigrate is [Checker.Start] for a store that nobody has changed since this release's Migrate succeeded. Migrate
// has then checked the stored data, and installed and recorded the release, so only the findings can differ.
func (c *Checker) StartAfterMigrate(ctx context.Context, pool *pgxpool.Pool, store *pgstore.Store) error {
	in := c.input(Target{Pool: pool, Store: store})
	in.names = c.migratedNames.Load()
	if err := c.checkFindings(ctx, in, onStart, nil); err != nil {
		return err
	}
	return recordStart(ctx, in)
}

// Rerun repeats the checks whose result may have changed since [Checker.Start].
func (c *Checker) Rerun(ctx context.Context, pool *pgxpool.Pool) error {
	_, err := c.firstRefusal(ctx, c.input(Target{Pool: pool}), onRerun)
	return err
}

// Verdict is what the checks of Migrate and of a start would say.
type Verdict struct {
	Refusals []error
	// Findings are those that would stop nothing, and are not accepted.
	Findings []Finding
	// NewKeys are the tags and unique keys that would be installed.
	NewKeys []string
}

// Rehearse runs the checks of Migrate and of a start. It records nothing. hasTenants is set if the store has tenants.
func (c *Checker) Rehearse(ctx context.Context, pool *pgxpool.Pool, hasTenants bool) (verdict Verdict, _ error) {
	in := c.input(Target{Pool: pool})
	in.rehearses = true
	in.hasTenants = hasTenants
	in.installs = true
	in.names = new(comparedNames)
	out, refusals := c.allRefusals(ctx, in, onRehearsal)
	verdict.NewKeys = out.newKeys
	if i := slices.IndexFunc(refusals, isFailure); i >= 0 {
		return verdict, refusals[i]
	}
	in.refused = len(refusals) > 0
	j, err := c.judge(ctx, in, onRehearsal)
	verdict.Refusals = append(refusals, j.refusals...)
	verdict.Findings = j.tolerated
	return verdict, err
}

// isFailure reports whether a refusing check has failed, and so says nothing about the release.
func isFailure(err error) bool {
	_, inDatabase := errors.AsType[*pgconn.PgError](err)
	return inDatabase || service.Unavailable(err) || errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded)
}

// admit runs all checks of Migrate or of a start, and returns one error that lists every reason to stop.
func (c *Checker) admit(ctx context.Context, in input, now occasion) (outcome, error) {
	out, refusals := c.allRefusals(ctx, in, now)
	if slices.ContainsFunc(refusals, isFailure) {
		if started, _ := in.findingStore(in.Pool).HasStarted(ctx); !started || in.installs {
			return out, ListMistakes(refusals...)
		}
		in.unchecked.Store(new(c.stopping(now, always)))
		refusals = slices.DeleteFunc(refusals, isFailure)
		out.record = func() error { return nil } // its first start has recorded the release
	}
	in.refused = len(refusals) > 0
	return out, c.checkFindings(ctx, in, now, refusals)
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
