package daybook

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/internal/ctxvalue/joined"
	"github.com/daybook-go/daybook/internal/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/ops/findingstore"
	"github.com/daybook-go/daybook/internal/ops/rehearsal"
	"github.com/daybook-go/daybook/internal/pg/eventlog"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/pg/placement"
	"github.com/daybook-go/daybook/internal/pg/tenantsql"
	"github.com/daybook-go/daybook/internal/privacy/keyring"
	"github.com/daybook-go/daybook/internal/streamfold"
	"github.com/daybook-go/daybook/internal/worker/service"
)

// Rehearsal is the report of [App.Rehearse]. Its method String describes every part, and what was not compared. Its
// method Err returns an error if the code should not be deployed. Its field Parts has the same results for programs.
// The zero value is an empty report.
type Rehearsal = rehearsal.Report

// RehearsalPart is the result for one view, aggregate, saga version or other part of a [Rehearsal]. It has a Kind and
// a Name, the counts Checked and Affected, the affected Keys and Fields, and a Problem if it should stop a deployment.
// Inconclusive is set for a view that could not be compared now. Summary and NotCompared are texts for people.
type RehearsalPart = rehearsal.Part

// ErrRehearsal matches the error of a [Rehearsal] that has found a problem.
var ErrRehearsal = rehearsal.ErrFailed

// Rehearse runs the App's code against the stored history, and reports what a deployment would change. Call it instead
// of [App.Migrate] and [App.Run], while the previous release is serving:
//
//	report, err := app.Rehearse(ctx)
//	fmt.Print(report)
//	return errors.Join(err, report.Err())
//
// It runs the checks of a start, compares the rows of each view with a replay, loads every stream, compares snapshots,
// restores every unfinished saga instance, runs key functions on the events that instances have received, and decodes
// every waiting command. It uses read-only connections, takes no lease, and calls no handler or provider.
// It logs its progress every two seconds. With [Config.Tenants], it covers the tenant of ctx, or else all.
//
// The report's Err is set for a refused start, unreadable data, stranded work, a changed snapshot, rows that change
// under the same Version, and a finding with which work would fail or be left out. Config.Accept accepts all but the first.
// Rehearse itself fails if it cannot read everything, as with an older schema, missing keys or row-level security. The
// report then has the parts that were finished, and its Err is set too.
func (a *App) Rehearse(ctx context.Context) (Rehearsal, error) {
	report, err := a.rehearse(joined.With(ctx, nil))
	if err != nil {
		report = rehearsal.Unfinished(report)
		err = fmt.Errorf("daybook: rehearse: %w", explainDenied(err))
	}
	for i := range report.Parts {
		report.Parts[i].Shard = a.cfg.shard
	}
	return report, err
}

// Rehearse calls [App.Rehearse] on one shard after the other, and joins the reports. If a shard fails, the others are
// still rehearsed, and the error names it. If ctx has a tenant, only its shard is rehearsed.
func (s *Shards) Rehearse(ctx context.Context) (Rehearsal, error) {
	if err := s.checkWiring(); err != nil {
		return rehearsal.Unfinished(Rehearsal{}), err
	}
	if tenancy.From(ctx) != "" {
		app, _, err := s.For(ctx)
		if err != nil {
			return rehearsal.Unfinished(Rehearsal{}), err
		}
		return app.Rehearse(ctx)
	}
	var all Rehearsal
	var errs []error
	for _, name := range s.cluster.Names() {
		report, err := s.apps[name].Rehearse(ctx)
		all.Parts = append(all.Parts, report.Parts...)
		errs = append(errs, placement.Blame(name, err))
	}
	return all, errors.Join(errs...)
}

func (a *App) rehearse(ctx context.Context) (Rehearsal, error) {
	pool, err := a.connectReadOnly(ctx)
	if err != nil {
		return Rehearsal{}, err
	}
	defer pool.Close()
	isCopy, err := a.checkSchemaVersion(ctx, pool)
	if err != nil {
		return Rehearsal{}, err
	}
	if err := tenantsql.RequireAllRows(ctx, pool, a.cfg.Schema, ""); err != nil {
		return Rehearsal{}, err
	}
	// Opening the keys of a store that has none would create them.
	_, root, err := keyring.Table{DB: pool, Schema: a.cfg.Schema}.Root(ctx)
	if err != nil {
		return Rehearsal{}, err
	}
	if root != nil {
		keys, err := a.openKeys(ctx, pool)
		if err != nil {
			return Rehearsal{}, err
		} else if keys != nil {
			defer keys.Close()
		}
	}
	plan, err := a.planRehearsal(ctx, pool)
	if err != nil {
		return Rehearsal{}, err
	}
	plan.HasKeys = root != nil
	plan.Start = func(ctx context.Context) (rehearsal.Start, error) {
		start, err := a.rehearseStart(ctx, pool, plan.HasTenants)
		start.IsCopy = isCopy
		return start, err
	}
	return plan.Run(ctx)
}

func (a *App) connectReadOnly(ctx context.Context) (*pgxpool.Pool, error) {
	writable, _, err := a.connect(ctx)
	if err != nil {
		return nil, err
	}
	cfg := writable.Config()
	writable.Close()
	cfg.MaxConns = rehearsal.Conns
	pgsql.ForbidWrites(cfg)
	return pgxpool.NewWithConfig(ctx, cfg)
}

// checkSchemaVersion fails unless this release can open the store without migrating it.
func (a *App) checkSchemaVersion(ctx context.Context, pool *pgxpool.Pool) (isCopy bool, _ error) {
	store, err := postgres.New(ctx, pool, postgres.Config{Schema: a.cfg.Schema, Logger: a.cfg.Logger, TransactionPooler: true})
	if old, ok := errors.AsType[*postgres.SchemaError](err); ok && 0 < old.Have && old.Have < old.Want {
		return false, fmt.Errorf("a rehearsal changes no schema, so rehearse on a copy of the database that you have migrated: %w", err)
	} else if errors.Is(err, eventstore.ErrHistory) { // a restored copy can be read before it has an epoch
		return true, nil
	} else if err != nil {
		return false, err
	}
	store.Close()
	return false, nil
}

func (a *App) planRehearsal(ctx context.Context, pool *pgxpool.Pool) (plan rehearsal.Plan, err error) {
	plan = rehearsal.Plan{Pool: pool, Schema: a.cfg.Schema, Logger: a.cfg.Logger, Accept: a.cfg.Accept, StrictFields: a.cfg.Sagas.StrictFields}
	plan.HasTenants, err = tenantsql.HasTenants(ctx, pool, a.cfg.Schema)
	if err != nil {
		return plan, err
	}
	if tenant := tenancy.From(ctx); plan.HasTenants && tenant != "" {
		plan.Tenant = tenant
		if err := a.requireStoredTenant(ctx, pool, tenant); err != nil {
			return plan, err
		}
	}
	projections := a.wiring.Projections()
	subjects, err := inspectAll(projections)
	if err != nil {
		return plan, err
	}
	for i, s := range subjects {
		plan.Projections = append(plan.Projections, rehearsal.Projection{Subject: s, Filtered: !projections[i].IsInline() && !a.consumesWholeLog()})
	}
	for _, r := range a.wiring.Aggregates {
		plan.Aggregates = append(plan.Aggregates, streamfold.Of(r.Snapshots))
	}
	plan.Bus = a.bus
	plan.Sagas = a.wiring.SagaParts()
	if topic := a.wiring.EventTopic; topic != nil {
		plan.MapsEvents = slices.ContainsFunc(a.wiring.Routes, func(r eventstore.Route) bool { return r.Topic == topic.Config.Topic && r.Map != nil })
	}
	checker, err := a.nameChecker(ctx, pool)
	if err != nil {
		return plan, err
	}
	plan.Owners, err = checker.Owners(ctx)
	for _, s := range checker.Sagas {
		if s.Retired {
			plan.RetiredSagas = append(plan.RetiredSagas, s.Name)
		}
	}
	return plan, err
}

// requireStoredTenant refuses a tenant whose data is not in this store, because its report would be empty.
func (a *App) requireStoredTenant(ctx context.Context, pool *pgxpool.Pool, tenant string) error {
	if err := tenancy.CheckName(tenant); err != nil {
		return err
	}
	row, err := tenantsql.Table{DB: pool, Schema: a.cfg.Schema}.Get(ctx, tenant)
	if err != nil || row.State == tenancy.Suspended {
		return err
	}
	return row.State.Refusal(tenant)
}

// rehearseStart runs the checks of [App.install] and of a start. It records nothing.
func (a *App) rehearseStart(ctx context.Context, pool *pgxpool.Pool, hasTenants bool) (start rehearsal.Start, err error) {
	_, refusals := a.checkInstall(ctx, pool)
	start.NewKeys, err = a.tags(pool).CheckInstall(ctx)
	refusals = append(refusals, err, a.rehearseTenancy(ctx, pool, hasTenants))
	if a.wiring.NeedsKeys && a.cfg.Privacy.KMS == nil && os.Getenv(privacy.KeysetEnv) == "" {
		refusals = append(refusals, fmt.Errorf("%w: set Config.Privacy.KMS or %s", privacy.ErrNoKeys, privacy.KeysetEnv))
	}
	for _, err := range refusals {
		if _, inDatabase := errors.AsType[*pgconn.PgError](err); inDatabase || err != nil && (ctx.Err() != nil || service.Unavailable(err)) {
			return start, err
		} else if err != nil {
			start.Refusals = append(start.Refusals, err)
		}
	}
	found, err := a.runChecks(ctx, pool, a.checks(findingstore.Start))
	if err != nil {
		return start, err
	}
	for _, f := range slices.DeleteFunc(found, func(f Finding) bool { return f.Accepted }) {
		refused, err := a.refusedFindings(ctx, pool, []Finding{f})
		if err != nil {
			return start, err
		}
		if a.cfg.Strict && len(refused) > 0 {
			start.Refusals = append(start.Refusals, refused...)
		} else {
			start.Findings = append(start.Findings, f)
		}
	}
	return start, nil
}

// rehearseTenancy is checkTenancy for a store in which Migrate has yet to turn tenants on.
func (a *App) rehearseTenancy(ctx context.Context, pool *pgxpool.Pool, hasTenants bool) error {
	if !a.cfg.Tenants {
		return a.checkTenancy(ctx, pool, false)
	}
	end, err := eventlog.Reader{DB: pool, Schema: a.cfg.Schema}.End(ctx)
	if err != nil || hasTenants || end == 0 {
		return err
	}
	return errors.New("daybook: Config.Tenants is set, but the store has events or messages without tenants: see Tenants.Adopt")
}
