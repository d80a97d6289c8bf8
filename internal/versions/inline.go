package versions

import (
	"context"
	"fmt"
	"math"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// Each appender folds its own events into an untracked inline view. A view becomes tracked once some appenders may lack
// its definition. A trigger then queues the position of every new event of the view's types, and the transaction that
// folds an event deletes that position. The events up to Target are the view's history, which is folded first.

// BlockAppends waits for running appends and blocks new ones until tx ends. It returns the position of the last event.
func BlockAppends(ctx context.Context, tx pgx.Tx, store string) (end int64, err error) {
	err = tx.QueryRow(ctx, pgsql.Expand("SELECT {schema}.track_inline()", store)).Scan(&end)
	return end, err
}

// IsInlineView reports whether b is both inline and a view.
func (b Build) IsInlineView() bool { return b.IsInline() && b.IsView() }

// FoldsDirectly reports whether b is an active inline view without a queue.
func (b Build) FoldsDirectly() bool {
	return b.IsInlineView() && b.Role == Active && b.Complete && !b.Tracked
}

// InlineHasWork reports whether b is an inline view with events to fold. builds are all builds of b's projection.
func InlineHasWork(builds []Build, b Build) bool {
	active, _ := ActiveOf(builds)
	switch {
	case !b.IsInlineView() || !b.Prepared || b.State != "running":
		return false
	case b.Tracked:
		return b.HasPending || !b.Complete || b.Stalled()
	case b.Role == Active:
		return !b.Complete
	case b.Role == Building:
		return b.Intent != Rejected
	}
	// An untracked retired version has to replay its history, which is only worthwhile if it is about to become active.
	return b.Intent == Requested || b.Intent == Auto && b.Live && (b.Version > active.Version || !active.Live)
}

// Track starts the queues that deploying b needs: the queue of b, and that of the inline view that b replaces. It
// reports whether it started a queue. If so, appends are blocked until tx ends.
func Track(ctx context.Context, tx pgx.Tx, builds []Build, b Build) (started bool, err error) {
	active, _ := ActiveOf(builds)
	own := InlineHasWork(builds, b) && !b.Tracked
	// An adopted version may have appenders of an earlier release, which cannot use a queue.
	predecessor := active.FoldsDirectly() && !active.Adopted && active.Version != b.Number()
	if !own && !predecessor {
		return false, nil
	}
	end, err := BlockAppends(ctx, tx, b.Store)
	if err == nil && predecessor {
		err = update(ctx, tx, active.Ref, "tracked = true")
	}
	if err != nil || !own {
		return true, err
	}
	if err := RequireHistory(ctx, tx, b.Store); err != nil {
		return true, err
	}
	if err := exec(ctx, tx, b.Ref, clearQueueSQL); err != nil {
		return true, err
	}
	return true, update(ctx, tx, b.Ref, "tracked = true, adopted = false, backfilled = 0, target = $3", end)
}

// InlineAware is an SQL expression. It lets a transaction that has appended events pass the trigger of [GuardInline].
const InlineAware = "set_config('daybook.inline_unclaimed', '', true)"

// GuardInline makes the tables of inline views reject an appender of an earlier release while they are tracked.
// It skips tables on which the role cannot create a trigger.
func GuardInline(ctx context.Context, tx pgx.Tx, builds []Build) error {
	for _, b := range builds {
		if !b.IsInlineView() || b.IsShadow() {
			continue
		}
		table := pgsql.Quote(b.Home, b.Storage())
		var missing bool
		err := tx.QueryRow(ctx, `
SELECT has_table_privilege(to_regclass($1), 'TRIGGER') IS TRUE
   AND NOT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = to_regclass($1) AND tgname = 'guard_inline')`, table).Scan(&missing)
		if err == nil && missing {
			_, err = tx.Exec(ctx, fmt.Sprintf(`
CREATE TRIGGER guard_inline BEFORE INSERT OR DELETE ON %s FOR EACH STATEMENT
  WHEN (current_setting('daybook.inline_unclaimed', true) = '1') EXECUTE FUNCTION %s(%s, %d)`,
				table, pgsql.Quote(b.Store, "guard_inline"), pgsql.Quote(b.Name), b.Version))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// inlineReady reports whether an inline build has applied all events except the queued ones.
func inlineReady(b Build) bool { return !b.IsView() || b.Tracked && b.Complete && !b.Stalled() }

// inlineCut returns the position up to which an inline build has applied every committed event.
func inlineCut(ctx context.Context, db pgsql.DB, b Build) (registry.Cut, error) {
	var partitions int
	var end int64
	var queued *int64
	err := db.QueryRow(ctx, pgsql.Expand(`
SELECT partitions, (SELECT coalesce(max(position), 0) FROM {schema}.events),
       (SELECT min(position) FROM {schema}.projection_pending WHERE consumer = $1 AND version = $2)
  FROM {schema}.store WHERE singleton`, b.Store), b.Name, b.Version).Scan(&partitions, &end, &queued)
	switch {
	case !b.Complete:
		end = b.Backfilled
	case queued != nil:
		end = *queued - 1
	case b.Role != Active:
		end = math.MaxInt64 // a worker's checkpoint can be beyond the last event
	}
	return registry.Cut{Applied: slices.Repeat([]int64{end}, partitions)}, err
}

// drainFunc folds one batch of queued events, and reports whether more are queued.
type drainFunc = func(context.Context, pgx.Tx, Build) (more bool, err error)

// drainForSwitch folds the queued events of b in the transaction that activates b. For a shadow it blocks appends, so
// that no append folds into a row that the merge replaces. drain is nil in a process that lacks the definition.
func drainForSwitch(ctx context.Context, tx pgx.Tx, b Build, drain drainFunc) (ready bool, err error) {
	if !inlineReady(b) || !b.IsView() || drain == nil {
		return inlineReady(b) && !b.IsShadow(), nil
	}
	if !b.IsShadow() {
		_, err := drain(ctx, tx, b)
		return err == nil, err
	}
	if empty, err := drainSome(ctx, tx, b, drain); !empty {
		return false, err
	}
	if _, err := BlockAppends(ctx, tx, b.Store); err != nil {
		return false, err
	}
	if empty, err := drainSome(ctx, tx, b, drain); !empty {
		return false, err
	}
	live := registry.Ref{Store: b.Store, Name: b.Name, Version: b.Number()}
	if err := exec(ctx, tx, live, clearQueueSQL); err != nil {
		return false, err
	}
	return true, update(ctx, tx, live, "tracked = tracked OR backfilled < target, backfilled = target, problem = ''")
}

// drainSome folds a bounded number of batches, and reports whether that emptied the queue.
func drainSome(ctx context.Context, tx pgx.Tx, b Build, drain drainFunc) (empty bool, err error) {
	for range 64 {
		if more, err := drain(ctx, tx, b); err != nil || !more {
			return err == nil, err
		}
	}
	return false, nil
}

// IsNext reports whether b becomes active once it has caught up, provided that the active version stays deployed.
func IsNext(builds []Build, b Build) bool {
	active, _ := ActiveOf(builds)
	next, ok := candidate(builds, active, false)
	return ok && next.Ref == b.Ref
}
