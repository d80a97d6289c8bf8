package daybook

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"runtime/debug"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/backoff"
	"github.com/daybook-go/daybook/internal/broker"
	"github.com/daybook-go/daybook/internal/ctxvalue/keydetail"
	"github.com/daybook-go/daybook/internal/ops/finding"
	"github.com/daybook-go/daybook/internal/ops/findingstore"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/worker/sagadrops"
)

const (
	// reviewInterval is the longest time between two runs of the checks in a running App.
	reviewInterval = time.Hour
	// rebuildPoll is how often an App checks whether a view with a finding has been rebuilt.
	rebuildPoll = 2 * time.Second
)

// Finding is a risk of wrong or lost data, with a Code, a Subject, a Cause and a Remedy. An App logs its findings at
// start, and `daybook check` and the console list them. Config.Strict turns them into start-up errors.
type Finding = finding.Finding

// ErrFinding matches the error of [App.Migrate] and [App.Run] if Config.Strict refuses a [Finding].
var ErrFinding = errors.New("Config.Strict refuses a finding")

// check returns the current findings of one topic. The pool may have a single connection, which health checks share, so
// a check must hold only one connection at a time, and briefly.
type check func(context.Context, *pgxpool.Pool) ([]Finding, error)

func (a *App) checks(kind findingstore.Kind) []check {
	switch kind {
	case findingstore.Start: // cheap; they also run before the projections and sagas are installed
		return []check{a.shapeFindings, a.sagaFindings, a.versionFindings, a.appendFindings, a.renameFindings, a.stepFindings, a.historyFindings, a.lostTagFindings, a.viewFindings, a.undeclaredTagFindings}
	case findingstore.Audit: // they never prevent a start, because their remedies need running workers
		return []check{a.auditSnapshots, a.auditNames, a.auditShapes, a.accessFindings, a.privilegeFindings, a.tenantFindings, a.backupFindings, a.restoreFindings, a.erasureFindings, a.auditKeys, a.auditViews, a.replayFindings, a.duplicateFindings, a.limitFindings}
	case snapshotKind:
		return []check{a.staleFindings}
	default:
		return []check{a.brokerFindings}
	}
}

// auditKinds lists the audits that the roles of this process allow.
func (a *App) auditKinds() []findingstore.Kind {
	if a.cfg.hasRole(Messaging) {
		return []findingstore.Kind{findingstore.Audit, snapshotKind, findingstore.Broker}
	}
	return []findingstore.Kind{findingstore.Audit, snapshotKind}
}

// Findings checks the App against its database now, and returns all findings, including the accepted ones. It also
// updates the list of `daybook check` and the console, as a running App does every hour. It uses the pool passed to [New].
func (a *App) Findings(ctx context.Context) ([]Finding, error) {
	if _, err := a.open(ctx); err != nil {
		return nil, err
	}
	found, err := a.refreshFindings(ctx, a.pool, append([]findingstore.Kind{findingstore.Start}, a.auditKinds()...)...)
	drops, dropsErr := sagadrops.Findings(ctx, a.pool, a.cfg.Schema)
	drops = slices.DeleteFunc(drops, func(f Finding) bool { return !a.wiring.HasSaga(f.Subject) })
	finding.Accept(drops, a.cfg.Sagas.Accept)
	return append(found, drops...), errors.Join(err, dropsErr)
}

// checkFindings runs the start-up checks, and logs and stores their findings. With Config.Strict, it fails on any
// finding that is not accepted, a guess, or explained by a rollback.
func (a *App) checkFindings(ctx context.Context, pool *pgxpool.Pool) error {
	if !a.cfg.Strict {
		if _, err := a.refreshFindings(ctx, pool, findingstore.Start); err != nil && ctx.Err() == nil {
			a.cfg.Logger.Warn("daybook: checking for findings failed", "error", explainDenied(err).Error())
		}
		return ctx.Err()
	}
	found, err := a.runChecks(ctx, pool, a.checks(findingstore.Start))
	if err != nil {
		return err
	}
	refused, err := a.refusedFindings(ctx, pool, found)
	if err != nil {
		return err
	}
	if len(refused) > 0 {
		return listMistakes(refused...)
	}
	a.logFindings(found)
	return a.storeFindings(ctx, pool, findingstore.Start, found)
}

// refusedFindings returns an error for each finding that Config.Strict refuses. It writes nothing.
func (a *App) refusedFindings(ctx context.Context, pool *pgxpool.Pool, found []Finding) (refused []error, err error) {
	for _, f := range found {
		allowed := f.Accepted || f.Guess
		if !allowed && f.AfterRollback {
			allowed, err = a.findingStore(pool).StartedWithout(ctx, f)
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

// watchFindings keeps the stored findings current until ctx ends. Only a process with workers runs the audits.
func (a *App) watchFindings(ctx context.Context) error {
	pool := a.pool
	var audits []findingstore.Kind
	if workers := a.opened.Load().pool; workers != nil {
		pool, audits = workers.Background, a.auditKinds()
	}
	views, _ := inspectAll(a.wiring.Projections()) // the definitions were validated at start
	for kinds := audits; ctx.Err() == nil; {       // the start-up checks have just run
		if err := a.reviewFindings(ctx, pool, kinds); err != nil && ctx.Err() == nil {
			a.cfg.Logger.Warn("daybook: checking for findings failed", "error", err.Error())
		}
		kinds = append([]findingstore.Kind{findingstore.Start}, audits...)
		// Stop waiting after a rebuild, so that `daybook status` does not warn about a view that has been corrected.
		due := time.Now().Add(backoff.Jitter(reviewInterval))
		for backoff.Sleep(ctx, rebuildPoll) && time.Now().Before(due) && !a.viewAudits.Rebuilt(ctx, pool, views) {
		}
	}
	return nil
}

// reviewFindings is refreshFindings with a deadline on the application's pool, which has no watchdog.
func (a *App) reviewFindings(ctx context.Context, pool *pgxpool.Pool, kinds []findingstore.Kind) error {
	if pool == a.pool {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, reviewInterval)
		defer cancel()
	}
	_, err := a.refreshFindings(ctx, pool, kinds...)
	return err
}

func (a *App) refreshFindings(ctx context.Context, pool *pgxpool.Pool, kinds ...findingstore.Kind) (all []Finding, errs error) {
	for _, kind := range kinds {
		found, err := a.runChecks(ctx, pool, a.checks(kind))
		if a.logFindings(found); err == nil {
			err = a.storeFindings(ctx, pool, kind, found)
		} else if len(found) > 0 {
			err = errors.Join(err, a.addFindings(ctx, pool, kind, found))
		}
		all, errs = append(all, found...), errors.Join(errs, err)
	}
	return all, errs
}

// runChecks runs every check, even if one fails.
func (a *App) runChecks(ctx context.Context, pool *pgxpool.Pool, checks []check) (all []Finding, err error) {
	for _, c := range checks {
		found, checkErr := c(ctx, pool)
		all, err = append(all, found...), errors.Join(err, checkErr)
	}
	finding.Accept(all, a.cfg.Accept)
	return all, err
}

// logFindings logs each finding once in the life of the App.
func (a *App) logFindings(found []Finding) {
	for _, f := range found {
		if _, logged := a.loggedFindings.LoadOrStore(f.ID(), true); !logged {
			finding.Log(a.cfg.Logger, f)
		}
	}
}

// storeFindings replaces the stored findings of a kind. It does nothing if the database role may only read.
func (a *App) storeFindings(ctx context.Context, pool *pgxpool.Pool, kind findingstore.Kind, found []Finding) error {
	err := a.findingStore(pool).Replace(ctx, kind, found)
	if pgsql.Is(err, pgsql.InsufficientPrivilege, pgsql.ReadOnlyTransaction) {
		return nil
	}
	return err
}

// addFindings stores found in addition to the stored findings. It is used after a check has failed, when a missing
// finding does not prove that its risk is gone.
func (a *App) addFindings(ctx context.Context, pool *pgxpool.Pool, kind findingstore.Kind, found []Finding) error {
	stored, err := a.findingStore(pool).Current(ctx, kind)
	if err != nil {
		return err
	}
	stored = slices.DeleteFunc(stored, func(old Finding) bool {
		return slices.ContainsFunc(found, func(f Finding) bool { return f.ID() == old.ID() })
	})
	return a.storeFindings(ctx, pool, kind, slices.Concat(found, stored))
}

func (a *App) findingStore(pool *pgxpool.Pool) findingstore.Store {
	s := findingstore.Store{DB: pool, Schema: a.cfg.Schema, Wiring: a.wiringHash()}
	if build, ok := debug.ReadBuildInfo(); ok {
		s.Program = build.Path
	}
	return s
}

// wiringHash identifies a release by the stored names that it registers. All roles of a release have the same hash.
func (a *App) wiringHash() string {
	names := a.bus.Types()
	for _, r := range a.wiring.Aggregates {
		names = append(names, "aggregate "+r.Category)
	}
	for _, p := range a.wiring.Projections() {
		names = append(names, "projection "+p.ConsumerRef().String())
	}
	for _, d := range a.wiring.Sagas {
		names = append(names, "saga "+d.Name())
	}
	for _, j := range a.wiring.Jobs {
		names = append(names, "job "+j.Name)
	}
	for _, r := range a.wiring.Routes {
		names = append(names, "topic "+r.Topic)
	}
	slices.Sort(names)
	return fmt.Sprintf("%.16x", sha256.Sum256(fmt.Appendf(nil, "%q", names)))
}

// brokerFindings reports the broker settings under which an inbox can lose messages. It is an audit, so that a process
// starts while its broker is unavailable.
func (a *App) brokerFindings(ctx context.Context, _ *pgxpool.Pool) (all []Finding, err error) {
	for _, name := range slices.Sorted(maps.Keys(a.wiring.Inboxes)) {
		found, inboxErr := a.wiring.Inboxes[name].Findings(ctx)
		err = errors.Join(err, inboxErr)
		for _, f := range found { // inboxes on one topic share a finding
			all = broker.Merge(all, f)
		}
	}
	return all, err
}

var _ keydetail.Reporter = lazyStore{}

// ReportUncheckedDuplicate logs a finding for an idempotency key that was repeated without a request to compare. A
// start-up check cannot detect this, because the key is passed at run time.
func (l lazyStore) ReportUncheckedDuplicate(operation string) {
	found := []Finding{{
		Code: "key-without-request", Subject: operation,
		Cause:  "a call was answered as a duplicate by its idempotency key alone, so a different command under that key would be lost",
		Remedy: "pass aggregate.ForRequest with the request's bytes, or use App.Send with bus.WithKey",
	}}
	finding.Accept(found, l.app.cfg.Accept)
	l.app.logFindings(found)
}
