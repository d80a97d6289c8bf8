package daybook

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/internal/app/edits"
	"github.com/daybook-go/daybook/internal/app/preflight"
	"github.com/daybook-go/daybook/internal/privacy/keyring"
	"github.com/daybook-go/daybook/internal/projection/projector"
	"github.com/daybook-go/daybook/internal/store/development"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// Migrate checks the wiring, then creates or upgrades the store's schema and installs the registered projections, mirrors,
// sagas, tags and unique keys. It is idempotent, and safe from several processes at once. The database role must be allowed to
// create tables. Migrate adds a new unique key to the stored events before it returns, and needs the privacy keys for
// events with personal fields.
//
// Traffic continues meanwhile. If another transaction holds a lock that Migrate needs, Migrate logs that transaction and
// waits until ctx ends. A migration of the schema waits for at most a minute if ctx has no deadline.
//
// It installs no projection or saga if the code would lose stored data, or has a [Finding] that is not accepted. Its error
// lists all such problems. A finding does not stop a release that has started on this store before. Migrate looks for the
// findings that need a change of the code before it upgrades the schema, too.
//
// On a development database, which only `daybook dev` can make, Migrate follows the edits of the program. It rebuilds the
// projections for each new build without a new version, enforces new unique keys, starts new sagas from now, and retires
// what the program no longer registers. If stored events or unfinished sagas no longer fit the code, it changes nothing,
// and its error matches [ErrIncompatibleChange]. It never deletes events.
func (a *App) Migrate(ctx context.Context) error {
	pool, _, err := a.connect(ctx)
	if err != nil {
		return preflight.ExplainDenied(err)
	}
	defer pool.Close()
	return preflight.ExplainDenied(a.migrate(ctx, pool))
}

func (a *App) migrate(ctx context.Context, pool *pgxpool.Pool) error {
	if err := a.checks.BeforeUpgrade(ctx, pool); err != nil {
		return err
	}
	if err := postgres.Migrate(ctx, pool, postgres.MigrateConfig{Schema: a.cfg.Schema, Logger: a.cfg.Logger}); err != nil {
		return err
	}
	stopWatch := pgsql.WatchDDL(ctx, pool, func(blocker string) {
		a.cfg.Logger.Warn("daybook: Migrate is waiting for a lock; traffic continues", "blocker", blocker)
	})
	err := a.install(ctx, pool)
	blocker := stopWatch()
	if err != nil && ctx.Err() != nil && blocker != "" {
		return fmt.Errorf("%w: %s: let that transaction finish, or end it, and migrate again", err, blocker)
	}
	return err
}

// install installs what the App has registered in a store that is up to date.
func (a *App) install(ctx context.Context, pool *pgxpool.Pool) error {
	inDevelopment, err := development.IsMarked(ctx, pool)
	if err != nil {
		return err
	}
	if err := a.checks.BeforeMigrate(ctx, pool, inDevelopment); err != nil {
		return err
	}
	if keys, err := a.openExistingKeys(ctx, pool, inDevelopment); err != nil {
		return err
	} else if keys != nil {
		defer keys.Close()
	}
	if inDevelopment {
		if err := edits.Follow(ctx, pool, a.checks, a.allowHandlers); err != nil {
			return err
		}
	}
	// Check everything before installing anything: a new saga version stops the old one from taking events.
	recordShapes, err := a.checks.Migrate(ctx, pool)
	if err != nil {
		return err
	}
	tags := a.wiring.Tags(pool, a.cfg.Schema)
	if err := preflight.ListMistakes(tags.Install(ctx)); err != nil {
		return err
	}
	if err := tags.CatchUpKeys(ctx); err != nil {
		return fmt.Errorf("daybook: migrate: %w", err)
	}
	if err := projector.Install(ctx, pool, a.wiring.Projections()...); err != nil {
		return err
	}
	for _, m := range a.wiring.Mirrors {
		if err := projector.InstallMirror(ctx, pool, m); err != nil {
			return err
		}
	}
	if err := a.wiring.InstallSagas(ctx, pool, a.cfg.Schema, a.cfg.Accept, false); err != nil {
		return err
	}
	if err := preflight.ListMistakes(recordShapes()); err != nil {
		return err
	}
	if err := a.checks.AfterMigrate(ctx, pool); err != nil {
		return err
	}
	return pgsql.AwaitStandbys(ctx, pool)
}

// openExistingKeys opens the privacy keys, so that Migrate can build inline views and compute tags, or rebuild
// all projections. It returns nil if no keys exist or none are configured, because most migrations decrypt nothing.
func (a *App) openExistingKeys(ctx context.Context, pool *pgxpool.Pool, rebuilds bool) (*privacy.Keys, error) {
	if !rebuilds && len(a.wiring.Inline) == 0 && !a.wiring.Tags(pool, a.cfg.Schema).Declares() {
		return nil, nil
	}
	if _, root, err := (keyring.Table{DB: pool, Schema: a.cfg.Schema}).Root(ctx); root == nil {
		return nil, err
	}
	keys, err := a.wiring.OpenKeys(ctx, pool, a.cfg.Privacy)
	if errors.Is(err, privacy.ErrNoKeys) {
		return nil, nil
	}
	return keys, err
}

// allowHandlers lets the handlers of projections use the App before everything is installed, for example to load an
// aggregate. The returned function disconnects again, so that the next use runs the start-up checks.
func (a *App) allowHandlers() (end func()) {
	a.replaying.Store(true)
	return func() {
		a.opening <- struct{}{}
		defer func() { <-a.opening }()
		a.replaying.Store(false)
		if r := a.opened.Load(); r != nil && r.provisional && a.opened.CompareAndSwap(r, nil) {
			a.identity.Unregister()
			r.close()
		}
	}
}

// EnforceTag makes the store refuse events that lack a tag or unique key, like `daybook tags enforce`. It then adds the
// name to the stored events that still lack it, and returns when the name is ready. Call it once every process that
// appends declares the name. It is not needed for event types that had no events when [App.Migrate] installed the name.
func (a *App) EnforceTag(ctx context.Context, name string) error {
	if _, err := a.open(ctx); err != nil {
		return err
	}
	admin := a.wiring.Tags(a.pool, a.cfg.Schema)
	err := admin.Enforce(ctx, name)
	if err == nil {
		err = admin.CatchUp(ctx, name)
	}
	if err == nil {
		err = admin.RequireReady(ctx, name)
	}
	if err != nil {
		return fmt.Errorf("daybook: enforce %q: %w", name, preflight.ExplainDenied(err))
	}
	return nil
}
