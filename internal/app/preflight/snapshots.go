package preflight

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/app/wiring"
	"github.com/daybook-go/daybook/internal/base/finding"
	"github.com/daybook-go/daybook/internal/evolution/shapecheck"
	"github.com/daybook-go/daybook/internal/ops/findingstore"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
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
func (c *Checker) ReportStale(ctx context.Context, pool *pgxpool.Pool, latency *pgsql.Latency, category string) {
	ctx, cancel := latency.WithTimeout(context.WithoutCancel(ctx), staleReportTime)
	defer cancel()
	if err := c.reportStale(ctx, pool, category); err != nil {
		c.release.Logger.Warn("daybook: storing the finding stale-snapshots failed", "category", category, "error", err.Error())
	}
}

func (c *Checker) reportStale(ctx context.Context, pool *pgxpool.Pool, category string) error {
	c.log.once(c.release.staleFinding(category))
	_, err := c.refresh(ctx, c.input(Target{Pool: pool}), c.due(onStaleLoad))
	return err
}

// staleFindings reports the categories in which any process of this build has discarded snapshots. The discarded
// snapshots were the only evidence, so it also records the categories that this process has found. It starts again if
// another process has changed that record meanwhile.
func staleFindings(ctx context.Context, in input) (found []Finding, _ error) {
	shapes := in.Shapes().Records(in.Pool)
	builds := map[string][]string{} // by category
	row, err := shapes.Load(ctx, "stale snapshots", &builds)
	var changed bool
	for _, r := range in.Program.Aggregates {
		f, known := in.staleFinding(r.Category), builds[r.Category]
		if slices.Contains(known, report.BuildID()) {
			found = append(found, f...)
		} else if in.log.has(f[0]) {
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
	return staleFindings(ctx, in)
}

func (rel Release) staleFinding(category string) []Finding {
	found := []Finding{{
		Code: "stale-snapshots", Subject: category,
		Cause: fmt.Sprintf("snapshots or opening events of aggregate %q differed from a replay; stale snapshots were discarded", category),
		Remedy: "after a change to Evolve or an upcaster, raise Policy.Revision, so that no process keeps a cached state; " +
			"otherwise make Evolve deterministic, and let an opening event set only the fields that it carries",
	}}
	finding.Accept(found, rel.Accept)
	return found
}

// auditSnapshots compares a few snapshots of each aggregate type with a replay. If one differs, it discards all
// snapshots of that type. It returns no findings, because staleFindings reports them.
func auditSnapshots(ctx context.Context, in input) (_ []Finding, errs error) {
	for _, r := range in.Program.Aggregates {
		stale, err := auditSnapshotsOf(ctx, in, r)
		if errs = errors.Join(errs, err); stale {
			errs = errors.Join(errs, in.reportStale(ctx, in.Pool, r.Category))
		}
	}
	return nil, errs
}

func auditSnapshotsOf(ctx context.Context, in input, r wiring.Aggregate) (stale bool, err error) {
	ids, err := shapecheck.SnapshotIDs(ctx, in.Pool, in.Schema, r.Category)
	if err != nil {
		return false, err
	}
	limited, cancel := context.WithTimeout(ctx, snapshotAuditTime)
	defer cancel()
	// A stream that is too long, or that a later release has written, must not keep the other findings from being stored.
	if stale, err = r.Snapshots.Audit(limited, ids...); err != nil && limited.Err() == nil {
		in.Logger.Warn("daybook: a snapshot could not be audited", "category", r.Category, "error", err.Error())
	}
	return stale, ctx.Err()
}
