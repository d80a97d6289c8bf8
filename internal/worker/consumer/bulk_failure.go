package consumer

import (
	"errors"
	"math"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/worker/lease"
)

// This file decides how far the next Bulk may go after one has failed. Only ordinary batches can blame an event, but they
// are slow, so they get as few events as possible.

// FoldError is the failure of a [Bulk] at one event, which an earlier call may have added.
type FoldError struct {
	At  eventstore.Position
	Err error
	// Intact reports that the Bulk has exactly the result of the events before At, and can be flushed. Only
	// [BlockBulk.AddPart] may set it.
	Intact bool
}

func (e *FoldError) Error() string { return e.Err.Error() }
func (e *FoldError) Unwrap() error { return e.Err }

// errSplitsAppend ends a [Bulk] that would apply a part of a commit.
var errSplitsAppend = errors.New("consumer: the events that were folded in memory end inside an append")

// bulkFailure says where the cause of the last failure of a [Bulk] lies: after sound, and not after end.
type bulkFailure struct {
	sound   int64
	end     Progress
	inFlush bool // any of its events may be at fault, or their number
}

// noLimit is the limit of a [Bulk] that follows no failure.
const noLimit = math.MaxInt64

// failIn records that a [Bulk] could not add a batch, which leads from one progress to another. It returns err.
func (l *batchLoop) failIn(batch Batch, from, to Progress, err error) error {
	if failed, ok := errors.AsType[*FoldError](err); ok && batch.ofLog() {
		return l.failAfter(failed.At.Ordinal()-1, err)
	}
	l.w.bulkFailed = bulkFailure{sound: from.Floor().Ordinal(), end: to}
	return err
}

// failAfter records that a [Bulk] could not get past a position. It returns err.
func (l *batchLoop) failAfter(sound int64, err error) error {
	l.w.bulkFailed = bulkFailure{sound: sound, end: lease.ProgressAt(eventstore.PositionAt(sound + 1))}
	return err
}

// bulkLimit returns the last position of a [Bulk] that begins with a batch, or 0 if the batch must be applied alone. After
// a failed flush, each Bulk gets half of the positions that are still in doubt.
func (l *batchLoop) bulkLimit(batch Batch) (int64, error) {
	failed := l.w.bulkFailed
	if l.reached.Covers(failed.end) {
		return noLimit, nil
	}
	first := batch.Events[0].Position.Ordinal()
	limit := failed.sound
	if doubtful := failed.end.Floor().Ordinal() - first; failed.inFlush && doubtful > maxSavepoints {
		limit = first + doubtful/2
	}
	if limit >= first && l.keepsWhole() {
		var o outline // not the worker's, because a failover may have made these positions unused again
		extent, splits, err := l.extentAt(&o, first, limit)
		if err != nil {
			return 0, err
		}
		if splits {
			limit = extent.First - 1
		}
	}
	if limit < first || !batch.ofLog() {
		return 0, nil
	}
	return limit, nil
}

// ofLog reports whether the events of b are in position order, and complete up to its Floor.
func (b Batch) ofLog() bool { return !b.Floor.IsZero() && len(b.Marks) == 0 }

// through returns the part of b up to a limit, and whether b reaches that.
func (b Batch) through(limit int64) (_ Batch, cut bool) {
	switch {
	case limit == noLimit || b.ofLog() && b.Floor.Ordinal() < limit:
		return b, false
	case !b.ofLog():
		return Batch{}, true
	}
	b.Events = b.Events[:countThrough(b.Events, limit)]
	b.part = b.part.Upto(limit)
	b.Floor = eventstore.PositionAt(limit)
	return b, true
}
