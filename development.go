package daybook

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/evolution/edits"
	"github.com/daybook-go/daybook/internal/evolution/names"
	"github.com/daybook-go/daybook/internal/evolution/shapecheck"
	"github.com/daybook-go/daybook/internal/flow"
	"github.com/daybook-go/daybook/internal/ops/viewcheck"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/versions"
	"github.com/daybook-go/daybook/internal/worker/report"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/admin"
)

// followEdits adapts a development database to the App's code, so that the checks of an installation pass without new
// versions. It changes nothing if stored events or unfinished work no longer fit the code.
func (a *App) followEdits(ctx context.Context, pool *pgxpool.Pool) error {
	lockPool, err := pgxpool.NewWithConfig(ctx, pool.Config()) // pool may have a single connection
	if err != nil {
		return err
	}
	defer lockPool.Close()
	return pgsql.Transact(ctx, lockPool, pgsql.MaintenanceTxIdleFor(0), func(lock pgx.Tx) error {
		if _, err := lock.Exec(ctx, "SELECT pg_advisory_xact_lock($1)", pgsql.LockKey("daybook development\x00"+a.cfg.Schema)); err != nil {
			return err
		}
		err := a.followEditsAlone(ctx, pool)
		if _, listed := errors.AsType[misfits](err); err == nil || listed {
			return err
		}
		return fmt.Errorf("daybook: migrate the development database: %w", err)
	})
}

func (a *App) followEditsAlone(ctx context.Context, pool *pgxpool.Pool) error {
	edit, err := edits.Read(ctx, a.storedShapes().checker(pool, nil), a.program())
	if err != nil {
		return err
	}
	if err := edit.AwaitFormerBuild(ctx); err != nil {
		return err
	}
	recordShapes, err := a.checkFit(ctx, pool, edit)
	if err != nil {
		return err
	}
	if err := edit.Begin(ctx); err != nil {
		return err
	}
	// A program without a handler for Ctrl-C releases no lease, so the next start would wait for them to expire.
	err = pgsql.Transact(ctx, pool, pgsql.MaintenanceTx(), func(tx pgx.Tx) error { return report.ReleaseExited(ctx, tx, a.cfg.Schema) })
	if err != nil {
		return err
	}
	if err := edit.Retire(ctx, pool, names.Projection); err != nil { // frees the names of their tables
		return err
	}
	store, err := postgres.New(ctx, pool, postgres.Config{Schema: a.cfg.Schema, Logger: a.cfg.Logger, TransactionPooler: true})
	if err != nil {
		return err
	}
	defer store.Close()
	head, err := store.SafeHead(ctx)
	if err != nil {
		return err
	}
	if edit.Changed {
		if err := a.recompute(ctx, pool, store, head); err != nil {
			return err
		}
	}
	// A saga that returns skips events, so it is retired only now that no fold can refuse the start.
	if err := edit.Retire(ctx, pool, names.Saga, names.Job, names.Inbox, edits.Relay.Kind); err != nil {
		return err
	}
	if err := a.startSagas(ctx, pool, head); err != nil {
		return err
	}
	if err := recordShapes(); err != nil {
		return err
	}
	return edit.End(ctx)
}

func (a *App) program() edits.Program {
	executable, _ := os.Executable() // without it, such programs count as one
	p := edits.Program{Path: cmp.Or(mainPackage(), filepath.Base(executable)), Build: report.BuildID()}
	for _, claim := range a.claims() {
		p.Names = append(p.Names, claim.Name)
	}
	if a.wiring.Publishes {
		p.Names = append(p.Names, edits.Relay)
	}
	return p
}

// recompute replaces everything that the code derives from events. The body of a function cannot be compared with that of
// the last build, so any of it may be out of date.
func (a *App) recompute(ctx context.Context, pool *pgxpool.Pool, store *postgres.Store, head eventstore.Position) error {
	for _, r := range a.wiring.Aggregates {
		if _, err := store.Snapshots().DeleteCategory(ctx, r.Category); err != nil {
			return err
		}
	}
	enforced, err := a.tags(pool).Reinstall(ctx)
	if err != nil {
		return err
	}
	if len(enforced) > 0 && !head.IsZero() {
		a.cfg.Logger.Info("daybook: development: enforced new tags and unique keys", "names", enforced)
	}
	return a.rebuildProjections(ctx, pool, head)
}

func (a *App) rebuildProjections(ctx context.Context, pool *pgxpool.Pool, head eventstore.Position) error {
	subjects, err := inspectAll(a.wiring.Projections())
	if err != nil {
		return err
	}
	// Handlers may read views, so views come first. Of several versions, the highest replaces the stored ones.
	var views, others []viewcheck.Subject
	for _, s := range subjects {
		isHigher := func(o viewcheck.Subject) bool { return o.Ref.Name == s.Ref.Name && o.Ref.Version > s.Ref.Version }
		switch {
		case slices.ContainsFunc(subjects, isHigher):
		case s.Table != "":
			views = append(views, s)
		default:
			others = append(others, s)
		}
	}
	ctx = versions.WithConfineReads(ctx, a.cfg.ConfineReads)
	defer a.allowHandlers()()
	var rebuilt []string
	for _, s := range slices.Concat(views, others) {
		kept, err := s.Replace(ctx, pool, head.Ordinal())
		if err != nil {
			return err
		}
		if kept == "" {
			rebuilt = append(rebuilt, s.Ref.Name)
		} else if !head.IsZero() {
			a.cfg.Logger.Warn("daybook: development: a projection cannot be rebuilt, so it keeps the rows of earlier code", "name", s.Ref.Name, "cause", kept)
		}
	}
	if len(rebuilt) > 0 && !head.IsZero() {
		a.cfg.Logger.Info("daybook: development: rebuilt the projections for this build", "names", rebuilt)
	}
	return nil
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

// startSagas installs new sagas, and resumes those that the code has again. Neither processes the stored events, unless a
// new one is declared with saga.FromBeginning.
func (a *App) startSagas(ctx context.Context, pool *pgxpool.Pool, head eventstore.Position) error {
	installed, err := admin.ListInstalled(ctx, pool, admin.InSchema(a.cfg.Schema))
	if err != nil {
		return err
	}
	for name, definitions := range a.wiring.SagaVersions() {
		i := slices.IndexFunc(installed, func(s admin.Installed) bool { return s.Name == name })
		if i < 0 {
			err = saga.Schema(a.cfg.Schema).Install(ctx, pool, withDefaultStart(definitions)...)
		} else if installed[i].Retired {
			err = edits.Revive(ctx, pool, a.cfg.Schema, name, head)
		}
		if err != nil {
			return err
		}
		if (i < 0 || installed[i].Retired) && !head.IsZero() {
			a.cfg.Logger.Info("daybook: development: started a saga or reactor", "name", name)
		}
		if err := a.withdrawHigherVersions(ctx, pool, definitions); err != nil {
			return err
		}
	}
	return nil
}

// withDefaultStart makes the versions of a saga start from now, unless one of them declares its start.
func withDefaultStart(definitions []saga.Definition) (started []saga.Definition) {
	for _, d := range definitions {
		if parts, _ := d.Parts(); parts.Start == flow.FromBeginning { // validated with the wiring
			return definitions
		}
		started = append(started, saga.FromNow(d))
	}
	return started
}

// withdrawHigherVersions lets a saga process events again after its version was lowered.
func (a *App) withdrawHigherVersions(ctx context.Context, pool *pgxpool.Pool, definitions []saga.Definition) error {
	name, own := definitions[0].Name(), 1
	for _, d := range definitions {
		own = max(own, d.Version())
	}
	newest, err := shapecheck.NewestSagaVersion(ctx, pool, a.cfg.Schema, name)
	if err != nil || newest <= own {
		return err
	}
	operator := admin.Operator{DB: pool, Schema: a.cfg.Schema, Actor: edits.Actor, Reason: edits.Reason}
	return operator.Withdraw(ctx, name, own)
}
