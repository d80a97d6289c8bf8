package consumer

import (
	"errors"
	"slices"
	"sort"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/eventlog"
)

// This file implements Spec.WholeAppends. A batch gives up the events of an append that continues after it, and the next
// batch begins with them. Whatever then asks for a smaller transaction gets the nearest size that splits no append.

// AppendSource is implemented by a [Source] that knows some positions between appends. It saves the worker a query.
type AppendSource interface {
	// BetweenAppends reports that a transaction may end after p. False means that this is unknown.
	BetweenAppends(p eventstore.Position) bool
}

func betweenAppends(s Source, p eventstore.Position) bool {
	switch s := s.(type) {
	case AppendSource:
		return s.BetweenAppends(p)
	case CatchUpSource:
		return betweenAppends(s.CatchesUpFrom(), p)
	}
	return false
}

// appends is what a worker knows about the appends in its feed.
type appends struct {
	outline outline
	open    []eventstore.RecordedEvent // read, but their extent continues
	overlap overlap
}

// keepsWhole reports whether transactions must end between appends. The partitions of a broker and the segments of a
// projection advance separately, so they cannot.
func (l *batchLoop) keepsWhole() bool {
	spec := &l.w.spec
	if !spec.WholeAppends || spec.Segments > 1 || l.holdsQueued {
		return false
	}
	_, stream := l.w.source.(Stream)
	return !stream || spec.readsLog() || spec.Rebuild.Ceiling != nil
}

// openAt returns the extent that continues after end, the last position read. first is that of the first uncommitted
// event.
func (l *batchLoop) openAt(first, end eventstore.Position) (_ eventlog.Extent, open bool, _ error) {
	if f, ok := l.feed.(*ceilingFeed); ok && f.pass == nil { // a switch needs exactly this checkpoint
		return eventlog.Extent{}, false, nil
	}
	if betweenAppends(l.w.source, end) {
		return eventlog.Extent{}, false, nil
	}
	return l.extentAt(&l.appends.outline, first.Ordinal(), end.Ordinal())
}

// extentAt returns the extent that keeps a transaction from ending after end. It looks back only as far as the longest
// append, so the extent may begin earlier.
func (l *batchLoop) extentAt(o *outline, first, end int64) (_ eventlog.Extent, splits bool, _ error) {
	if err := l.readOutline(o, max(first, end-eventlog.MaxExtent), end); err != nil {
		return eventlog.Extent{}, false, err
	}
	e, splits := o.SplitAt(end)
	return e, splits, nil
}

// withoutOpen ends a batch before the extent that continues after it. [batchLoop.next] returns the rest again.
func (l *batchLoop) withoutOpen(batch Batch) (Batch, error) {
	if len(batch.Events) == 0 || len(batch.Marks) > 0 || !l.keepsWhole() {
		return batch, nil
	}
	batch.outline = &l.appends.outline
	_, open, err := l.openAt(batch.Events[0].Position, batch.Floor)
	if open {
		err = l.readOutline(batch.outline, batch.Events[0].Position.Ordinal(), batch.Floor.Ordinal())
	}
	if err == nil && !batch.More {
		l.endOverlap(batch.Floor.Ordinal())
	}
	if e, splits := batch.outline.SplitAt(batch.Floor.Ordinal()); open && splits {
		n := countThrough(batch.Events, e.First-1)
		l.appends.open = batch.Events[n:]
		batch.Events = slices.Clip(batch.Events[:n])
		batch.Floor = eventstore.PositionAt(e.First - 1)
	}
	return batch, err
}

// applyWhole applies the appends that are complete in a batch.
func (l *batchLoop) applyWhole(batch Batch) error {
	l.leaveScan()
	batch, err := l.withoutOpen(batch)
	switch {
	case err != nil:
		return err
	case batch.empty():
		l.recovery.repeats = !l.recovery.exempt
		return l.advance(batch)
	}
	return l.applyPaced(batch)
}

// countThrough returns the number of events up to a position.
func countThrough(events []eventstore.RecordedEvent, position int64) int {
	return sort.Search(len(events), func(i int) bool { return events[i].Position.Ordinal() > position })
}

// outlineBatch prepares a batch for [Batch.fit].
func (l *batchLoop) outlineBatch(batch Batch) error {
	if batch.outline == nil || len(batch.Events) < 2 {
		return nil
	}
	return l.readOutline(batch.outline, batch.Events[0].Position.Ordinal(), batch.Events[len(batch.Events)-1].Position.Ordinal())
}

// fit returns the largest size up to n that splits no append. If there is none, it returns the smallest.
func (b Batch) fit(n int) int {
	if b.outline == nil || n <= 0 || n >= len(b.Events) {
		return n
	}
	if b.trial != nil {
		return len(b.Events)
	}
	e, splits := b.outline.SplitAt(b.Events[n].Position.Ordinal() - 1)
	if !splits {
		return n
	}
	if before := countThrough(b.Events, e.First-1); before > 0 {
		return before
	}
	return countThrough(b.Events, e.Last)
}

// mayEnd reports whether a transaction may end after the first n events.
func (b Batch) mayEnd(n int) bool { return b.fit(n) == n }

// smallest returns the events of the smallest transaction.
func (b Batch) smallest() []eventstore.RecordedEvent {
	return b.Events[:b.fit(min(1, len(b.Events)))]
}

// wholeSize returns the size of the next transaction, which should have n events.
func (l *batchLoop) wholeSize(batch Batch, n int) (int, error) {
	if !l.usesSavepoints() {
		n = l.limitSize(n)
		if n == len(batch.Events) && !l.Recovering() && !l.meetsBlockedKey(batch) {
			return n, nil
		}
	}
	if err := l.outlineBatch(batch); err != nil {
		return 0, err
	}
	return batch.fit(n), nil
}

// appendAt returns the events of the append that begins at index i, with those that interleave with it. It returns nil
// if none begins there.
func (b Batch) appendAt(i int) []eventstore.RecordedEvent {
	if b.outline == nil {
		return nil
	}
	e, splits := b.outline.Appends.SplitAt(b.Events[i].Position.Ordinal())
	if !splits || countThrough(b.Events, e.First-1) != i {
		return nil
	}
	return b.Events[i:countThrough(b.Events, e.Last)]
}

// afterOutOfMemory returns the size to try after a transaction has exhausted the server's memory or its table of locks. If
// no smaller transaction is whole, the commit has failed.
func (l *batchLoop) afterOutOfMemory(batch Batch, o outcome) (int, error) {
	if err := l.outlineBatch(batch); err != nil {
		return 0, err
	}
	if n := max(o.done, o.lastRan+1); n > len(batch.smallest()) {
		l.w.batchLimit.shrinkForMemory(n)
		return n / 2, nil
	}
	o.err = &failedError{index: batch.blame(o), kind: eventstore.Transient, err: errOutOfMemory}
	return l.handleFailure(batch, o)
}

var errOutOfMemory = errors.New("the events of its commit need more locks or memory together than PostgreSQL has: raise max_locks_per_transaction")

// blame returns the index of the event that stands for a transaction which has failed as a whole.
func (b Batch) blame(o outcome) int {
	if b.trial != nil {
		return countThrough(b.Events, b.trial.DeadLetter.Message.Position.Ordinal()) - 1
	}
	return o.lastRan
}

// afterAppendFailure adapts the search for a failed event to a transaction that cannot get smaller without splitting an
// append. It reports whether to repeat the transaction with savepoints, which tell its events apart.
func (l *batchLoop) afterAppendFailure(batch Batch, failed *failedError, o outcome) (repeat bool) {
	switch n := len(batch.smallest()); {
	case failed.index >= 0 || n < 2 || o.done > n || o.ran == 0:
	case l.usesSavepoints(): // the commit itself has failed
		failed.index, failed.kind = batch.blame(o), l.kindOf(failed.err)
	case l.onFailure == StopConsumer: // the other policies turn to savepoints anyway
		l.savepointBatches = 1
		return true
	}
	return false
}
