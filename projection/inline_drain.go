package projection

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
	"github.com/daybook-go/daybook/internal/privacy/personal"
	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/consumer"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// queueBatch is the number of queued events that one transaction folds. It is small because each row takes an entry in
// PostgreSQL's lock table.
const queueBatch = 256

// maxQueueLocks is the most rows that a transaction locks in order to fold a queued append whole.
const maxQueueLocks = 4096

// inlineBatch is a batch of stored events to fold into an inline view.
type inlineBatch struct {
	ref     registry.Ref
	events  []eventstore.RecordedEvent
	partial bool // some claimed events stay queued
	plan    consumer.Plan
	planErr error
}

func planBatch(ctx context.Context, ref registry.Ref, applier consumer.Applier, events []eventstore.RecordedEvent) *inlineBatch {
	plan, err := applier.Plan(ctx, events)
	if err != nil {
		plan = nil // the interface may wrap a nil pointer
	}
	return &inlineBatch{ref: ref, events: events, plan: plan, planErr: err}
}

// planQueued plans the claimed events. It stops before the first event that only newer code can fold.
func (d *definition) planQueued(ctx context.Context, tx pgx.Tx, ref registry.Ref, applier consumer.Applier, types []string, positions []int64) (*inlineBatch, error) {
	events, err := versions.ReadQueued(ctx, tx, ref.Store, positions)
	if err != nil {
		return nil, err
	}
	if i := slices.IndexFunc(events, d.lacksFold(types)); i >= 0 {
		events = events[:i]
	}
	if err := d.merges.Learn(ctx, tx, ref.Store, events); err != nil {
		return nil, err
	}
	batch := planBatch(ctx, ref, applier, events)
	if len(events) > queueBatch && len(rowLocks(batch.plan)) > maxQueueLocks {
		batch = planBatch(ctx, ref, applier, events[:queueBatch])
	}
	batch.partial = len(batch.events) < len(positions)
	if batch.partial && len(batch.events) > 0 && ref == registry.Ref(d.ref) { // a shadow has no readers
		d.warnOfCut(positions[len(batch.events)])
	}
	return batch, nil
}

// completeClaim extends a claim on the view's own queue to the end of its last append.
func (d *definition) completeClaim(ctx context.Context, tx pgx.Tx, claim *versions.InlineClaim) error {
	whole, err := claim.Complete(ctx, tx, registry.Ref(d.ref))
	if err == nil && !whole {
		d.warnOfCut(slices.Max(claim.Positions))
	}
	return err
}

func (d *definition) warnOfCut(position int64) {
	cmp.Or(d.panics.logger, slog.Default()).Warn("readers may see a part of an append", "projection", d.ref.Name, "position", position,
		"cause", "the queued events of the inline view do not fit one transaction, or need newer code",
		"remedy", "give every process that appends the view's current definition")
}

// lacksFold returns a predicate that reports whether only newer code can fold an event. types lists the event types
// that are stored for the build.
func (d *definition) lacksFold(types []string) func(eventstore.RecordedEvent) bool {
	return func(e eventstore.RecordedEvent) bool {
		return !slices.Contains(d.types, e.Type) &&
			(slices.Contains(types, e.Type) || !upcast.Selects(d.types, e.Type, e.Metadata.Headers) || d.checkReplaced(e) != nil)
	}
}

// checkReplaced returns an error if e was stored in place of an event type that d handles, and d's catalog does not
// know the new type. Skipping e would silently lose an event.
func (d *definition) checkReplaced(e eventstore.RecordedEvent) error {
	if slices.Contains(d.types, e.Type) {
		return nil
	}
	if view, ok := d.applier.(*compiled); ok && !view.filter.passes(&e) {
		return nil
	}
	return upcast.CheckReplaced(d.handled, e.Type, e.Metadata.Headers)
}

// isLocalFailure reports whether err is specific to this process. Another process may succeed, so the error is not
// stored as a failure of the view.
func isLocalFailure(err error) bool {
	return needsNewerCode(err) || errors.Is(err, personal.ErrUnavailable)
}

func needsNewerCode(err error) bool {
	return errors.Is(err, errLacksFold) || errors.Is(err, eventstore.ErrNewerVersion)
}

var errLacksFold = errors.New("the next event needs a fold that this definition lacks: deploy the code that has it, or raise Version")

// fold applies the batch, removes its events from the queue and clears the view's stored failure, if there is one.
func (b *inlineBatch) fold(ctx context.Context, tx pgx.Tx, locks []int64) error {
	if b.planErr != nil || len(b.events) == 0 {
		return atEvent(b.events, b.planErr)
	}
	first, last := guardedBatch(), guardedBatch()
	queueRowLocks(first, locks)
	b.plan.Load(first)
	if err := sendGuarded(ctx, tx, first); err != nil {
		return err
	}
	if err := b.plan.Apply(ctx, tx, last); err != nil {
		return atEvent(b.events, err)
	}
	versions.QueueFolded(last, b.ref, b.events)
	versions.QueueStalled(last, b.ref, nil)
	return sendGuarded(ctx, tx, last)
}

// tryFold folds the batch under a savepoint, because an append must not fail on another append's event. It reports
// whether all claimed events were folded.
func (b *inlineBatch) tryFold(ctx context.Context, tx pgx.Tx, locks []int64, panics *panicLog) (done bool, err error) {
	err = pgx.BeginFunc(ctx, tx, func(savepoint pgx.Tx) error { return b.fold(ctx, savepoint, locks) })
	if err == nil || pgsql.IsTransient(err) {
		return !b.partial, err
	}
	if isLocalFailure(err) {
		return false, nil
	}
	return false, recordStall(ctx, tx, b.ref, panics.note(err))
}

func recordStall(ctx context.Context, db pgsql.DB, ref registry.Ref, cause error) error {
	b := &pgx.Batch{}
	versions.QueueStalled(b, ref, cause)
	return db.SendBatch(ctx, b).Close()
}

// canBuild reports whether d defines the inline view b.
func (d *definition) canBuild(b versions.Build) bool {
	return d.inline && d.table != nil && d.ref.Version == b.Number()
}

// drain folds one batch of an inline view's queue and reports whether events may remain. The caller holds the lock of
// [versions.Transact].
func (d *definition) drain(ctx context.Context, tx pgx.Tx, b versions.Build) (more bool, err error) {
	if !d.canBuild(b) {
		return true, nil
	}
	var claim versions.InlineClaim
	claiming := guardedBatch()
	versions.QueueInlineClaim(claiming, &claim, b.Ref, queueBatch)
	if b.Stalled() { // another process may have folded the failed event
		versions.QueueStalled(claiming, b.Ref, nil)
	}
	if err := sendGuarded(ctx, tx, claiming); err != nil || len(claim.Positions) == 0 {
		return false, err
	}
	if b.IsShadow() { // it has no readers to warn, but may have a unique index
		_, err = claim.Complete(ctx, tx, b.Ref)
	} else {
		err = d.completeClaim(ctx, tx, &claim)
	}
	if err != nil {
		return false, err
	}
	batch, err := d.planQueued(ctx, tx, b.Ref, d.bind(b, nil), claim.Types, claim.Positions)
	if err != nil {
		return false, err
	}
	if len(batch.events) == 0 {
		return false, errLacksFold
	}
	var locks []int64
	if !b.IsShadow() { // appends never write a shadow
		locks = rowLocks(batch.plan)
	}
	return batch.partial || claim.Full(), d.panics.note(batch.fold(ctx, tx, locks))
}
