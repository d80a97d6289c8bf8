package projection

import (
	"context"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/control"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
	"github.com/daybook-go/daybook/internal/worker/lease"
	"github.com/daybook-go/daybook/internal/worker/parking"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// replace makes d the only version of its projection, with rows that its present code has computed. It is for development
// databases: it needs no new version, but blocks readers while it replays the log in one transaction.
//
// It replays the events that the former build has applied, or those up to safeHead if there is none. They have no effects.
// Workers continue from there, so each later event has its effects once. If no rebuild could replace the projection's
// tables, replace leaves them as they are and returns the reason.
func (d *definition) replace(ctx context.Context, pool *pgxpool.Pool, safeHead int64) (kept string, err error) {
	err = versions.Transact(ctx, pool, d.ref.Store, d.ref.Name, func(tx pgx.Tx, builds []versions.Build) error {
		kept = ""
		if !versions.Replaceable(d.declared()) || !versions.Replaceable(builds...) {
			kept = "a version of it declares no Tables"
			return versions.Reinstate(ctx, tx, builds)
		}
		tenants, err := tenantsql.HasTenants(ctx, tx, d.ref.Store)
		if err != nil {
			return err
		}
		d, err := d.in(tenants)
		if err != nil {
			return err
		}
		err = pgx.BeginFunc(ctx, tx, func(savepoint pgx.Tx) error { return d.replaceBuilds(ctx, savepoint, builds, tenants, safeHead) })
		if !lease.IsStop(err) {
			return err
		}
		kept = err.Error()
		return versions.Reinstate(ctx, tx, builds)
	})
	if err != nil {
		return "", fmt.Errorf("projection: rebuild %s: %w", d, err)
	}
	return kept, nil
}

func (d *definition) replaceBuilds(ctx context.Context, tx pgx.Tx, builds []versions.Build, tenants bool, safeHead int64) error {
	former, hasFormer, err := versions.SetAside(ctx, tx, builds)
	if err != nil {
		return err
	}
	if d.table != nil {
		err = d.create(ctx, tx, nil)
	} else {
		err = d.setUpHandlers(ctx, tx, nil)
	}
	if err != nil {
		return err
	}
	next := d.declared()
	if hasFormer {
		if err := former.HandOn(ctx, tx, next); err != nil {
			return err
		}
	}
	if tenants {
		if err := next.RestrictToTenants(ctx, tx); err != nil {
			return err
		}
	}
	continues := hasFormer && !former.IsInline() && former.Complete
	applied, err := d.startAt(ctx, tx, continues, safeHead)
	if err != nil {
		return err
	}
	if err := d.replayApplied(ctx, tx, next, applied); err != nil {
		return err
	}
	return versions.SetTarget(ctx, tx, next.Ref, 0)
}

// appliedEvents selects the events that a build counts as applied.
type appliedEvents struct {
	through  int64
	cut      registry.Cut // zero for an inline build, which has applied all events
	discards parking.Discards
}

func (a appliedEvents) has(e *eventstore.RecordedEvent) bool {
	if len(a.cut.Applied) == 0 {
		return true
	}
	position, tenant := e.Position.Ordinal(), tenancy.Of(&e.EventData)
	for _, key := range []string{e.PartitionKey, control.TenantKey(tenant)} {
		if first, blocked := a.cut.Parked[key]; blocked && position >= first {
			return false
		}
	}
	_, waits := a.cut.BacklogWith(tenant, e)
	return position <= a.cut.Applied[e.Partition] && !waits && !a.discards.Has(e)
}

// startAt sets the checkpoints of a new build, unless it continues from those of a former one.
func (d *definition) startAt(ctx context.Context, tx pgx.Tx, continues bool, safeHead int64) (applied appliedEvents, err error) {
	ref := registry.Ref(d.ref)
	if d.inline {
		applied.through, err = versions.BlockAppends(ctx, tx, ref.Store)
		return applied, err
	}
	if !continues {
		if err := registry.Reset(ctx, tx, ref, eventstore.PositionAt(safeHead)); err != nil {
			return applied, err
		}
	}
	if err := registry.AllowAnySource(ctx, tx, ref); err != nil { // the edit may have added or removed a subscription
		return applied, err
	}
	applied.cut, err = registry.ReadCut(ctx, tx, ref)
	if err != nil {
		return applied, err
	}
	applied.through = slices.Max(applied.cut.Applied)
	applied.discards, err = parking.Owner{Schema: ref.Store, Consumer: ref.Name, Version: ref.Version}.ReadDiscards(ctx, tx)
	return applied, err
}

// replayApplied folds the applied events into the empty tables of b.
func (d *definition) replayApplied(ctx context.Context, tx pgx.Tx, b versions.Build, applied appliedEvents) error {
	b.Role = versions.Building // an inactive build has no effects
	b.Segments = min(b.Segments, 1)
	applier := d.bind(b, nil)
	log := eventlog.Reader{DB: tx, Schema: b.Store}
	q := eventlog.Query{Through: applied.through, Types: d.types, Limit: historyBatch}
	if d.eventTable() != nil { // it also lists the events of unknown types
		q.Types = nil
	}
	for q.After < q.Through {
		page, err := log.Scan(ctx, q)
		if err != nil {
			return err
		}
		events := slices.DeleteFunc(page.Events, func(e eventstore.RecordedEvent) bool { return !applied.has(&e) })
		if err := planBatch(ctx, b.Ref, applier, events).fold(ctx, tx, nil); err != nil {
			return err
		}
		q.After = page.Through.Ordinal()
	}
	return nil
}
