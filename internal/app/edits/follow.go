package edits

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/app/preflight"
	"github.com/daybook-go/daybook/internal/app/wiring"
	"github.com/daybook-go/daybook/internal/evolution/names"
	"github.com/daybook-go/daybook/internal/evolution/shapecheck"
	"github.com/daybook-go/daybook/internal/evolution/tagadmin"
	"github.com/daybook-go/daybook/internal/ops/sagatools"
	"github.com/daybook-go/daybook/internal/projection/viewcheck"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/saga/sagamanager"
	"github.com/daybook-go/daybook/internal/saga/store"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/worker/consumer"
	"github.com/daybook-go/daybook/internal/worker/report"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/admin"
)

// follower applies the edits of one release.
type follower struct {
	preflight.Release
	checks        *preflight.Checker
	allowHandlers func() (end func())
}

// Follow adapts a development database to the App's code, so that the checks of an installation pass without new
// versions. It changes nothing if stored events or unfinished work no longer fit the code.
//
// The handlers of projections run only between a call of allowHandlers and a call of its result.
func Follow(ctx context.Context, pool *pgxpool.Pool, checks *preflight.Checker, allowHandlers func() (end func())) error {
	f := follower{Release: checks.Release(), checks: checks, allowHandlers: allowHandlers}
	lockPool, err := pgxpool.NewWithConfig(ctx, pool.Config()) // pool may have a single connection
	if err != nil {
		return err
	}
	defer lockPool.Close()
	return pgsql.Transact(ctx, lockPool, pgsql.MaintenanceTxIdleFor(0), func(lock pgx.Tx) error {
		if _, err := lock.Exec(ctx, "SELECT pg_advisory_xact_lock($1)", pgsql.LockKey("daybook development\x00"+f.Schema)); err != nil {
			return err
		}
		err := f.followEditsAlone(ctx, pool)
		if err == nil || preflight.OffersReset(err) {
			return err
		}
		return fmt.Errorf("daybook: migrate the development database: %w", err)
	})
}

func (f follower) followEditsAlone(ctx context.Context, pool *pgxpool.Pool) error {
	edit, err := Read(ctx, f.Records(pool), f.program())
	if err != nil {
		return err
	}
	if err := edit.AwaitFormerBuild(ctx); err != nil {
		return err
	}
	if err := edit.readUsers(ctx); err != nil {
		return err
	}
	if err := f.checkBorrowed(ctx, pool, edit); err != nil {
		return err
	}
	recordShapes, err := f.checks.Fit(ctx, pool, edit.IsGone)
	if err != nil {
		return edit.suspectOutdated(err)
	}
	if err := edit.Begin(ctx); err != nil {
		return err
	}
	// A program without a handler for Ctrl-C releases no lease, so the next start would wait for them to expire.
	err = pgsql.Transact(ctx, pool, pgsql.MaintenanceTx(), func(tx pgx.Tx) error { return report.ReleaseExited(ctx, tx, f.Schema) })
	if err != nil {
		return err
	}
	if err := edit.Retire(ctx, pool, names.Mirror); err != nil { // frees their views
		return err
	}
	if err := edit.Retire(ctx, pool, names.Projection); err != nil { // frees the names of their tables
		return err
	}
	store, err := pgstore.New(ctx, pool, pgstore.Config{Schema: f.Schema, Logger: f.Logger, TransactionPooler: true})
	if err != nil {
		return err
	}
	defer store.Close()
	head, err := store.SafeHead(ctx)
	if err != nil {
		return err
	}
	if edit.Changed {
		if err := f.recompute(ctx, pool, edit, store, head); err != nil {
			return err
		}
	}
	// A saga that returns skips events, so it is retired only now that no fold can refuse the start.
	if err := edit.Retire(ctx, pool, names.Saga, names.Job, names.Inbox, Relay.Kind); err != nil {
		return err
	}
	if err := f.startSagas(ctx, pool, head); err != nil {
		return err
	}
	if err := recordShapes(); err != nil {
		return err
	}
	return edit.End(ctx)
}

func (f follower) program() Program {
	executable, _ := os.Executable() // without it, such programs count as one
	p := Program{Path: cmp.Or(preflight.MainPackage(), filepath.Base(executable)), Build: report.BuildID()}
	for _, claim := range f.Claims() {
		p.Names = append(p.Names, claim.Name)
	}
	if f.Program.Publishes {
		p.Names = append(p.Names, Relay)
	}
	return p
}

// recompute replaces everything that the code derives from events. The body of a function cannot be compared with that of
// the last build, so any of it may be out of date.
func (f follower) recompute(ctx context.Context, pool *pgxpool.Pool, edit *Edit, store *pgstore.Store, head eventstore.Position) error {
	for _, r := range f.Program.Aggregates {
		if _, err := store.Snapshots().DeleteCategory(ctx, r.Category); err != nil {
			return err
		}
	}
	tags := f.Program.Tags(pool, f.Schema)
	tags.Writers = slices.DeleteFunc(tags.Writers, func(w tagadmin.Writer) bool {
		return edit.borrows(names.Name{Kind: names.Aggregate, Name: w.Category})
	})
	enforced, err := tags.Reinstall(ctx)
	if err != nil {
		return err
	}
	if len(enforced) > 0 && !head.IsZero() {
		f.Logger.Info("daybook: development: enforced new tags and unique keys", "names", enforced)
	}
	if err := f.rebuildProjections(ctx, pool, edit, head); err != nil {
		return err
	}
	edit.logShared()
	return nil
}

func (f follower) rebuildProjections(ctx context.Context, pool *pgxpool.Pool, edit *Edit, head eventstore.Position) error {
	subjects, err := wiring.InspectAll(f.Program.Projections())
	if err != nil {
		return err
	}
	// Handlers may read views, so views come first. Of several versions, the highest replaces the stored ones.
	var views, others []viewcheck.Subject
	for _, s := range subjects {
		isHigher := func(o viewcheck.Subject) bool { return o.Ref.Name == s.Ref.Name && o.Ref.Version > s.Ref.Version }
		switch {
		case slices.ContainsFunc(subjects, isHigher), edit.borrows(names.Name{Kind: names.Projection, Name: s.Ref.Name}):
		case s.Table != "":
			views = append(views, s)
		default:
			others = append(others, s)
		}
	}
	defer f.allowHandlers()()
	var rebuilt []string
	for _, s := range slices.Concat(views, others) {
		kept := "it reads a topic, whose messages may differ from the log"
		if topic := f.Program.TopicOf(consumer.Ref(s.Ref)); topic == nil || f.Program.MatchesLog(topic) {
			if kept, err = s.Replace(ctx, pool, head.Ordinal()); err != nil {
				return err
			}
		}
		if kept == "" {
			rebuilt = append(rebuilt, s.Ref.Name)
		} else if !head.IsZero() {
			f.Logger.Warn("daybook: development: a projection cannot be rebuilt, so it keeps the rows of earlier code", "name", s.Ref.Name, "cause", kept)
		}
	}
	if len(rebuilt) > 0 && !head.IsZero() {
		f.Logger.Info("daybook: development: rebuilt the projections for this build", "names", rebuilt)
	}
	return nil
}

// startSagas installs new sagas, and resumes those that the code has again. Neither processes the stored events, unless a
// new one is declared with saga.FromBeginning.
func (f follower) startSagas(ctx context.Context, pool *pgxpool.Pool, head eventstore.Position) error {
	installed, err := sagatools.ListInstalled(ctx, pool, admin.InSchema(f.Schema))
	if err != nil {
		return err
	}
	for name, definitions := range f.Program.SagaVersions() {
		i := slices.IndexFunc(installed, func(s store.Installed) bool { return s.Name == name })
		if i < 0 {
			err = sagamanager.Schema(f.Schema).Install(ctx, pool, withDefaultStart(definitions)...)
		} else if installed[i].Retired {
			err = Revive(ctx, pool, f.Schema, name, head)
		}
		if err != nil {
			return err
		}
		if (i < 0 || installed[i].Retired) && !head.IsZero() {
			f.Logger.Info("daybook: development: started a saga or reactor", "name", name)
		}
		if err := f.withdrawHigherVersions(ctx, pool, definitions); err != nil {
			return err
		}
	}
	return nil
}

// withDefaultStart makes the versions of a saga start from now, unless one of them declares its start.
func withDefaultStart(definitions []saga.Definition) (started []saga.Definition) {
	for _, d := range definitions {
		if parts, _ := flow.PartsOf(d); parts.Start == flow.FromBeginning { // validated with the wiring
			return definitions
		}
		started = append(started, saga.FromNow(d))
	}
	return started
}

// withdrawHigherVersions lets a saga process events again after its version was lowered.
func (f follower) withdrawHigherVersions(ctx context.Context, pool *pgxpool.Pool, definitions []saga.Definition) error {
	name := definitions[0].Name()
	own := highestVersion(definitions)
	newest, err := shapecheck.NewestSagaVersion(ctx, pool, f.Schema, name)
	if err != nil || newest <= own {
		return err
	}
	operator := admin.Operator{DB: pool, Schema: f.Schema, Actor: Actor, Reason: Reason}
	return operator.Withdraw(ctx, name, own)
}

func highestVersion(definitions []saga.Definition) int {
	highest := 1
	for _, d := range definitions {
		highest = max(highest, d.Version())
	}
	return highest
}
