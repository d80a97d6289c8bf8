package versions

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pagesize"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// Any process may append without an inline view's definition, such as a script or a replica of an older release. Each
// installed inline view therefore has a queue, and Build.UsesQueue (the column tracked) is set. A trigger queues the
// position of every new event of the view's types, and the transaction that folds an event deletes that position. The
// events up to Build.Target were appended before the queue started. They are called the view's history, and are folded
// first. A view that an earlier release has installed may lack the queue, and each append then folds its own events.

// BlockAppends waits for running appends and blocks new ones until tx ends. It returns the position of the last event.
func BlockAppends(ctx context.Context, tx pgx.Tx, store string) (end int64, err error) {
	err = tx.QueryRow(ctx, pgsql.Expand("SELECT {schema}.track_inline()", store)).Scan(&end)
	return end, err
}

// IsInlineView reports whether b is both inline and a view.
func (b Build) IsInlineView() bool { return b.IsInline() && b.IsView() }

// FoldsDirectly reports whether b is an active inline view without a queue.
func (b Build) FoldsDirectly() bool {
	return b.IsInlineView() && b.Role == Active && b.Complete && !b.UsesQueue
}

// InlineHasWork reports whether b is an inline view with events to fold. builds are all builds of b's projection.
func InlineHasWork(builds []Build, b Build) bool {
	active, _ := ActiveOf(builds)
	switch {
	case !b.IsInlineView() || !b.Prepared || b.State != "running":
		return false
	case b.UsesQueue:
		return b.HasPending || !b.Complete || b.Stalled()
	case b.Role == Active:
		return !b.Complete
	case b.Role == Building:
		return b.Intent != Rejected
	}
	// A retired version without a queue has missed events, so it would have to replay the log. Do that only if it is
	// about to become active again: an operator has requested it, or it is deployed and no higher version is running.
	return b.Intent == Requested || b.Intent == Auto && b.Live && (b.Version > active.Version || !active.Live)
}

// StartQueues starts queuing events for the inline views that a deployment of b affects: b itself, and the active view
// that b will replace. It reports whether it started a queue. If so, appends are blocked until tx ends.
func StartQueues(ctx context.Context, tx pgx.Tx, builds []Build, b Build) (started bool, err error) {
	active, _ := ActiveOf(builds)
	own := InlineHasWork(builds, b) && !b.UsesQueue
	// An adopted version may have no stored event types, without which its queue would stay empty.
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

// QueueActive starts the queue of the active version of an inline view, so that the view also receives the events of a
// process that lacks its definition. It does nothing if the version already has a queue.
func QueueActive(ctx context.Context, pool pgsql.Beginner, store, name string) error {
	return Transact(ctx, pool, store, name, func(tx pgx.Tx, builds []Build) error {
		active, _ := ActiveOf(builds)
		if !active.FoldsDirectly() {
			return nil
		}
		if _, err := BlockAppends(ctx, tx, store); err != nil {
			return err
		}
		return update(ctx, tx, active.Ref, "tracked = true")
	})
}

// inlineReady reports whether an inline build has applied all events except the queued ones.
func inlineReady(b Build) bool { return !b.IsView() || b.UsesQueue && b.Complete && !b.Stalled() }

// inlineCut returns the position up to which an inline build has applied every committed event.
func inlineCut(ctx context.Context, db pgsql.DB, b Build) (registry.Cut, error) {
	var partitions int
	var end int64
	var queued *int64
	err := db.QueryRow(ctx, pgsql.Expand(`
SELECT `+eventlog.PartitionsSQL+`, `+eventlog.EndSQL+`,
       `+FirstQueuedSQL, b.Store), b.Name, b.Version).Scan(&partitions, &end, &queued)
	switch {
	case !b.Complete:
		end = b.Backfilled
	case queued != nil:
		end = *queued - 1
	case b.Role != Active:
		end = math.MaxInt64 // nothing is missing; the last event would be too low, because a worker's checkpoint can lie beyond it
	}
	return registry.Cut{Applied: slices.Repeat([]int64{end}, partitions)}, err
}

// drainFunc folds one batch of queued events, and reports whether more are queued.
type drainFunc = func(context.Context, pgx.Tx, Build) (more bool, err error)

// drainForSwitch folds the queued events of b in the transaction that activates b, and reports whether the switch can
// proceed. If b is a shadow, it also blocks appends, because the switch would overwrite their changes to the active
// table. drain is nil in a process that lacks b's definition.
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

// InlineClaim lists the events that a transaction must fold into an inline view.
type InlineClaim struct {
	// Direct is true if the view has no queue, so that each append folds its own events.
	Direct bool
	// Positions are those of the oldest queued events, in order. Their queue rows stay locked, so that no other
	// transaction folds a later event first.
	Positions []int64
	// Types are the event types that the view queues. It is nil if the view has no queue.
	Types []string

	limit int
}

// QueueInlineClaim adds a statement to b that locks up to limit queued events of a view and stores the result in c. It
// locks none until the view has folded the events from before its queue started.
func QueueInlineClaim(b *pgx.Batch, c *InlineClaim, ref registry.Ref, limit int) {
	c.limit = limit
	b.Queue(pgsql.Expand(claimInlineSQL, ref.Store), ref.Name, ref.Version, limit).QueryRow(func(row pgx.Row) error {
		return row.Scan(&c.Direct, &c.Types, &c.Positions)
	})
}

// claimInlineSQL is the statement of [QueueInlineClaim]. A version may have no row in projection_versions. If an
// earlier release installed it, appends fold into it directly. If it was dropped, appends skip it, provided that the
// active version receives the event through a queue or a worker.
const claimInlineSQL = `
SELECT CASE WHEN v.version IS NOT NULL THEN NOT v.tracked AND v.backfilled >= v.target AND (v.role = 'active' OR v.adopted)
            ELSE EXISTS (SELECT FROM {schema}.consumers WHERE consumer = $1 AND version = $2)
              OR NOT EXISTS (SELECT FROM {schema}.projection_versions a JOIN {schema}.consumers c USING (consumer, version)
                              WHERE a.consumer = $1 AND a.role = 'active' AND (a.tracked OR c.kind <> 'inline')) END,
       CASE WHEN v.tracked THEN v.types END,
       CASE WHEN v.tracked AND v.backfilled >= v.target THEN ARRAY(
         SELECT position FROM {schema}.projection_pending WHERE consumer = $1 AND version = $2 ORDER BY position LIMIT $3 FOR UPDATE) END
  FROM (SELECT) one LEFT JOIN {schema}.projection_versions v ON v.consumer = $1 AND v.version = $2`

// QueueFolded adds a statement to b that removes folded events from the view's queue.
func QueueFolded(b *pgx.Batch, ref registry.Ref, events []eventstore.RecordedEvent) {
	positions := make([]int64, len(events))
	for i := range events {
		positions[i] = events[i].Position.Ordinal()
	}
	b.Queue(pgsql.Expand(clearQueueSQL+" AND position = ANY ($3)", ref.Store), ref.Name, ref.Version, positions)
}

const clearQueueSQL = "DELETE FROM {schema}.projection_pending WHERE consumer = $1 AND version = $2"

// ReadQueued returns the events at the given positions, up to the byte limit of an append. It stops before a missing
// event, so that no later event overtakes it.
func ReadQueued(ctx context.Context, tx pgx.Tx, store string, positions []int64) (events []eventstore.RecordedEvent, _ error) {
	for range eventlog.MaxExtentBytes / pagesize.Bytes {
		rest := positions[len(events):]
		page, err := readQueuedPage(ctx, tx, store, rest)
		events = append(events, page...)
		if err != nil || len(page) == len(rest) || !pagesize.Full(page, len(rest)) {
			return events, err
		}
	}
	return events, nil
}

func readQueuedPage(ctx context.Context, tx pgx.Tx, store string, positions []int64) ([]eventstore.RecordedEvent, error) {
	events, err := logOf(tx, store).At(ctx, positions)
	n := 0
	for n < len(events) && events[n].Position.Ordinal() == positions[n] {
		n++
	}
	if err == nil && n == 0 && len(positions) > 0 {
		err = &eventstore.HistoryError{
			Reason: fmt.Sprintf("the queued event at position %d is missing from the events table", positions[0]), Remedy: "run `daybook check`",
		}
	}
	return events[:n], err
}

// TakeHistory returns the next events that were appended before an inline view's queue started, and records them as
// folded. The first call empties the view's table.
func TakeHistory(ctx context.Context, tx pgx.Tx, b Build, limit int) ([]eventstore.RecordedEvent, error) {
	if b.Backfilled == 0 {
		if _, err := tx.Exec(ctx, "DELETE FROM "+pgsql.Quote(b.Home, b.Storage())); err != nil {
			return nil, err
		}
	}
	const maxScanned = 20_000 // keeps the transaction short when few events match
	page, err := logOf(tx, b.Store).Scan(ctx, eventlog.Query{After: b.Backfilled, Through: b.Target, MaxSpan: maxScanned, Types: b.Types, Limit: limit})
	if err == nil {
		err = completeHistory(ctx, tx, b, &page)
	}
	if err != nil {
		return nil, err
	}
	upToNextEvent := "backfilled = least(target, " + eventlog.NextSQL("e.position - 1", "$3", "", "1") + ")"
	return page.Events, update(ctx, tx, b.Ref, upToNextEvent, page.Through.Ordinal())
}

func logOf(tx pgx.Tx, store string) eventlog.Reader {
	return eventlog.Reader{DB: tx, Schema: store, Mode: pgx.QueryExecModeDescribeExec}
}

const outdatedProblem = string(registry.InlineFailed) + registry.NeedsNewerCode

// ErrOutdated is the cause for [QueueStalled] if only newer code can fold the next event. A running process may have
// that code, so this cause does not block the build, and replaces no other problem.
var ErrOutdated = errors.New(registry.NeedsNewerCode)

// Stalled reports whether an inline view cannot fold its next event.
func (b Build) Stalled() bool { return registry.NoteOf(b.Problem) == registry.InlineFailed }

// QueueStalled adds a statement to b that records why an inline view cannot fold its next event. A nil cause clears the
// record.
func QueueStalled(b *pgx.Batch, ref registry.Ref, cause error) {
	var problem string
	if cause != nil {
		problem = safetext.Truncate(registry.InlineFailed.With(cause.Error()), 2000)
	}
	b.Queue(pgsql.Expand(`
UPDATE {schema}.projection_versions SET problem = $3
 WHERE consumer = $1 AND version = $2 AND problem <> $3 AND ($3 <> '' OR `+registry.InlineFailed.SQL("problem")+`) AND ($3 <> $4 OR problem = '')`, ref.Store),
		ref.Name, ref.Version, problem, outdatedProblem)
}
