package daybook

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/evolution/shapecheck"
	"github.com/daybook-go/daybook/internal/ops/finding"
	"github.com/daybook-go/daybook/internal/ops/findingstore"
	"github.com/daybook-go/daybook/internal/wiring"
	"github.com/daybook-go/daybook/internal/worker/report"
)

const (
	// snapshotAuditTime limits the audit of one aggregate type.
	snapshotAuditTime = time.Minute
	// staleReportTime limits how long a load waits for its finding to be stored.
	staleReportTime = 2 * time.Second
	// maxStaleBuilds limits the number of program builds that are recorded for one category.
	maxStaleBuilds = 10
	// snapshotKind separates stale-snapshot findings from those of audits, so that a running audit cannot overwrite a
	// finding that a load has just stored.
	snapshotKind findingstore.Kind = "snapshots"
)

// ReportStale stores a finding when a load has discarded stale snapshots. The load may run in a process that has no
// audits.
func (l lazyStore) ReportStale(ctx context.Context, category string) {
	a := l.app
	ctx, cancel := a.latency.WithTimeout(context.WithoutCancel(ctx), staleReportTime)
	defer cancel()
	if err := a.reportStale(ctx, a.pool, category); err != nil {
		a.cfg.Logger.Warn("daybook: storing the finding stale-snapshots failed", "category", category, "error", err.Error())
	}
}

func (a *App) reportStale(ctx context.Context, pool *pgxpool.Pool, category string) error {
	a.logFindings(a.staleFinding(category))
	_, err := a.refreshFindings(ctx, pool, snapshotKind)
	return err
}

// staleFindings reports the categories in which any process of this build has discarded snapshots. The discarded
// snapshots were the only evidence, so it also records the categories that this process has found. It starts again if
// another process has changed that record meanwhile.
func (a *App) staleFindings(ctx context.Context, pool *pgxpool.Pool) (found []Finding, _ error) {
	shapes := a.storedShapes().checker(pool, nil)
	builds := map[string][]string{} // by category
	row, err := shapes.Load(ctx, "stale snapshots", &builds)
	var changed bool
	for _, r := range a.wiring.Aggregates {
		f, known := a.staleFinding(r.Category), builds[r.Category]
		if slices.Contains(known, report.BuildID()) {
			found = append(found, f...)
		} else if _, discovered := a.loggedFindings.Load(f[0].ID()); discovered {
			found, changed = append(found, f...), true
			builds[r.Category] = append(known[max(len(known)+1-maxStaleBuilds, 0):], report.BuildID())
		}
	}
	if err != nil || !changed {
		return found, err
	}
	if saved, err := shapes.Save(ctx, row); saved || err != nil {
		return found, err
	}
	return a.staleFindings(ctx, pool)
}

func (a *App) staleFinding(category string) []Finding {
	found := []Finding{{
		Code: "stale-snapshots", Subject: category,
		Cause: fmt.Sprintf("snapshots or opening events of aggregate %q differed from a replay; stale snapshots were discarded", category),
		Remedy: "after a change to Evolve or an upcaster, raise Policy.Revision, so that no process keeps a cached state; " +
			"otherwise make Evolve deterministic, and let an opening event set only the fields that it carries",
	}}
	finding.Accept(found, a.cfg.Accept)
	return found
}

// auditSnapshots compares a few snapshots of each aggregate type with a replay. If one differs, it discards all
// snapshots of that type. It returns no findings, because staleFindings reports them.
func (a *App) auditSnapshots(ctx context.Context, pool *pgxpool.Pool) (_ []Finding, errs error) {
	for _, r := range a.wiring.Aggregates {
		stale, err := a.auditSnapshotsOf(ctx, pool, r)
		if errs = errors.Join(errs, err); stale {
			errs = errors.Join(errs, a.reportStale(ctx, pool, r.Category))
		}
	}
	return nil, errs
}

func (a *App) auditSnapshotsOf(ctx context.Context, pool *pgxpool.Pool, r wiring.Aggregate) (stale bool, err error) {
	ids, err := shapecheck.SnapshotIDs(ctx, pool, a.cfg.Schema, r.Category)
	if err != nil {
		return false, err
	}
	limited, cancel := context.WithTimeout(ctx, snapshotAuditTime)
	defer cancel()
	// A stream that is too long, or that a later release has written, must not keep the other findings from being stored.
	if stale, err = r.Snapshots.Audit(limited, ids...); err != nil && limited.Err() == nil {
		a.cfg.Logger.Warn("daybook: a snapshot could not be audited", "category", r.Category, "error", err.Error())
	}
	return stale, ctx.Err()
}
