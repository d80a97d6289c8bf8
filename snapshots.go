package daybook

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/internal/buildid"
	"github.com/daybook-go/daybook/internal/stored/live"
)

// snapshotAuditTime limits the audit of one aggregate type.
const snapshotAuditTime = time.Minute

// Build makes repositories mark their snapshots, and check those of other builds against a replay.
func (lazyStore) Build() string { return buildid.Current() }

// auditSnapshots compares a few snapshots of each aggregate type with a replay, and discards all of a type if one differs.
func (a *App) auditSnapshots(ctx context.Context, pool *pgxpool.Pool) (found []Finding, _ error) {
	var errs []error
	for _, r := range a.wiring.aggregates {
		stale, err := a.auditSnapshotsOf(ctx, pool, r)
		if errs = append(errs, err); stale {
			found = append(found, Finding{
				Code: "stale-snapshots", Subject: r.category,
				Cause: fmt.Sprintf("snapshots of aggregate %q differed from a replay of their events, and were discarded", r.category),
				Remedy: "after a change to Evolve or an upcaster, raise Policy.Revision, so that no process keeps a cached state; " +
					"otherwise make Evolve deterministic",
			})
		}
	}
	return found, errors.Join(errs...)
}

func (a *App) auditSnapshotsOf(ctx context.Context, pool *pgxpool.Pool, r registeredAggregate) (stale bool, err error) {
	ids, err := live.SnapshotIDs(ctx, pool, a.cfg.Schema, r.category)
	if err != nil {
		return false, err
	}
	limited, cancel := context.WithTimeout(ctx, snapshotAuditTime)
	defer cancel()
	keeper := r.repository.(interface {
		Snapshots() *aggregate.SnapshotKeeper
	}).Snapshots()
	// A stream that is too long, or that a later release has written, must not keep the other findings from being stored.
	if stale, err = keeper.Audit(limited, ids...); err != nil && limited.Err() == nil {
		a.cfg.Logger.Warn("daybook: a snapshot could not be audited", "category", r.category, "error", err.Error())
	}
	return stale, ctx.Err()
}
