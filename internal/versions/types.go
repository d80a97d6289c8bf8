package versions

import (
	"context"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// ChangedTypes returns the event types that were added to or removed from a definition since b was stored. A missing
// type that is in b.Added does not count. The definition is then that of an older replica, which the trigger
// fence_projection stops before it skips an event.
func (b Build) ChangedTypes(types []string) []string {
	if b.Types == nil {
		return nil
	}
	return slices.DeleteFunc(slices.Concat(b.Types, types), func(t string) bool {
		return slices.Contains(b.Types, t) && slices.Contains(types, t) || slices.Contains(b.Added, t)
	})
}

// AcceptsTypes reports whether a definition with these event types would have produced the same rows as b. That holds
// if b has not skipped an event of an added type, and the log has no event of a removed type.
func AcceptsTypes(ctx context.Context, db pgsql.DB, b Build, types []string) (ok bool, err error) {
	changed := b.ChangedTypes(types)
	if len(changed) == 0 {
		return true, nil
	}
	if b.IsInlineView() && !containsAll(types, b.Types) {
		return false, nil // only code with every stored type can drain its queue
	}
	applied, err := registry.Progress(ctx, db, b.Ref) // empty for an inline build, which has passed every event outside its queue
	if err != nil {
		return false, err
	}
	err = db.QueryRow(ctx, pgsql.Expand(`
SELECT NOT EXISTS (
  SELECT FROM (SELECT type, partition, position FROM {schema}.events
               UNION ALL
               SELECT o.type, o.partition, o.first_position FROM {schema}.outbox o
                WHERE o.topic IN (SELECT s.topic FROM {schema}.subscribers s WHERE s.consumer = $1 AND s.version = $2)) e
   WHERE e.type = ANY ($3::text[]) AND (e.type = ANY ($4::text[]) OR e.position <= coalesce(($5::bigint[])[e.partition + 1], e.position)
     AND NOT EXISTS (SELECT FROM {schema}.projection_pending p WHERE p.consumer = $1 AND p.version = $2 AND p.position = e.position)))`, b.Store),
		b.Name, b.Version, changed, b.Types, applied).Scan(&ok)
	if ok {
		err = RequireHistory(ctx, db, b.Store)
	}
	return ok && err == nil, err
}

// SetTypes stores the event types of a definition if b accepts them. The caller holds [Lock].
func SetTypes(ctx context.Context, tx pgx.Tx, b Build, types []string) (ok bool, err error) {
	changed := b.ChangedTypes(types)
	switch {
	case b.Types == nil:
		return true, update(ctx, tx, b.Ref, "types = $3", types)
	case len(changed) == 0:
		return true, nil
	case b.IsInline():
		_, err = BlockAppends(ctx, tx, b.Store)
	default:
		err = registry.Fence(ctx, tx, b.Ref)
	}
	if err != nil {
		return false, err
	}
	if ok, err := AcceptsTypes(ctx, tx, b, types); !ok {
		return false, err
	}
	b.Types, b.Added = slices.Compact(slices.Sorted(slices.Values(slices.Concat(b.Types, types)))), slices.Concat(b.Added, changed)
	if err := update(ctx, tx, b.Ref, "types = $3, added = $4, "+restartWorkers, b.Types, b.Added); err != nil || !b.FoldsDirectly() {
		return true, err
	}
	// Running appenders lack the new fold, so the view needs a queue.
	return true, update(ctx, tx, b.Ref, "tracked = true, adopted = false")
}
