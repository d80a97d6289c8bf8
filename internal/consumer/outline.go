package consumer

import (
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/pg/eventlog"
)

// outline holds the extents of the appends in one part of the log, so that consecutive batches share a query.
type outline struct {
	extents eventlog.Extents
	// It answers for the events from first on, and for the ends of transactions up to last.
	first, last int64
	// lastCut is the last extent that could not be kept whole. The rest of that is not kept whole either.
	lastCut eventlog.Extent
}

func (o *outline) isCut(e eventlog.Extent) bool {
	return e.First <= o.lastCut.Last && e.Last >= o.lastCut.First
}

// splitAt returns the extent that keeps a transaction from ending after a position.
func (o *outline) splitAt(position int64) (eventlog.Extent, bool) {
	e, splits := o.extents.SplitAt(position)
	return e, splits && !e.TooLarge() && !o.isCut(e)
}

// readOutline lets o answer for the events from first on, and for the positions up to last, which the worker has read.
func (l *batchLoop) readOutline(o *outline, first, last int64) error {
	if o.first <= first && last <= o.last {
		return nil
	}
	log := eventlog.Reader{DB: l.Pool.Work, Schema: l.w.spec.Store, Mode: pgx.QueryExecModeExec}
	var extents eventlog.Extents
	var err error
	if last-first < eventlog.MaxExtent { // the next batches end nearby
		var final int64
		final, err = log.Final(l.work)
		last = max(last, min(final, last+2*eventlog.MaxExtent))
	}
	if err == nil {
		extents, err = log.Extents(l.work, first-1, last+eventlog.MaxExtent, l.filter.Types)
	}
	if notGranted(err) {
		l.warnOfCut(first, cutUnreadable)
	} else if err != nil {
		return l.sourceError(err)
	}
	o.extents = extents
	o.first = first
	o.last = last
	return nil
}

// cutReason says why a projection shows a part of an append.
type cutReason struct{ cause, remedy string }

var (
	cutTooLarge = cutReason{
		"it spans more than 20,000 positions or 32 MiB, together with the appends that interleave with it",
		"append fewer events at once",
	}
	cutTooSlow    = cutReason{"its events need more than Config.Timeout together", "raise projection.Config.Timeout, or append fewer events at once"}
	cutFailed     = cutReason{"its transaction has failed, and only smaller ones can find the event at fault", "fix the failure that `daybook status` shows"}
	cutUnreadable = cutReason{"this role may not read the log", "give it the privileges from `daybook grants`"}
)

// cut allows transactions to end inside the extent that contains a position.
func (l *batchLoop) cut(o *outline, position int64, why cutReason) {
	e, splits := o.extents.SplitAt(position)
	if !splits {
		return
	}
	if !o.isCut(e) {
		l.warnOfCut(e.First, why)
	}
	o.lastCut = e
}

// cutLogInterval is the shortest time between two lines about cuts.
const cutLogInterval = time.Second

func (l *batchLoop) warnOfCut(position int64, why cutReason) {
	a := &l.appends
	a.cuts++
	if time.Since(a.warnedAt) < cutLogInterval || why == cutUnreadable && !a.warnedAt.IsZero() {
		return
	}
	a.warnedAt = time.Now()
	l.w.Logger().Warn("readers may see a part of an append", "position", position, "cause", why.cause, "remedy", why.remedy, "total", a.cuts)
}
