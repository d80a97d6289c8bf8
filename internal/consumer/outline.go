package consumer

import (
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/pg/eventlog"
)

// outline holds the extents in one part of the log, so that consecutive batches share a query. A commit that cannot be
// kept whole is cut between its appends, as long as those can be.
type outline struct {
	commits, appends level
	// It answers for the events from first on, and for the ends of transactions up to last.
	first, last int64
}

// level holds the extents of commits, or those of appends.
type level struct {
	extents eventlog.Extents
	// lastCut is the last extent that could not be kept whole. The rest of that is not kept whole either.
	lastCut eventlog.Extent
}

func (v *level) isCut(e eventlog.Extent) bool {
	return e.First <= v.lastCut.Last && e.Last >= v.lastCut.First
}

func (v *level) splitAt(position int64) (eventlog.Extent, bool) {
	e, splits := v.extents.SplitAt(position)
	return e, splits && !e.TooLarge() && !v.isCut(e)
}

// splitAt returns the extent that keeps a transaction from ending after a position.
func (o *outline) splitAt(position int64) (eventlog.Extent, bool) {
	if e, splits := o.commits.splitAt(position); splits {
		return e, true
	}
	return o.appends.splitAt(position)
}

// forget frees the extents, and keeps the cuts.
func (o *outline) forget() {
	*o = outline{commits: level{lastCut: o.commits.lastCut}, appends: level{lastCut: o.appends.lastCut}}
}

// readOutline lets o answer for the events from first on, and for the positions up to last, which the worker has read.
func (l *batchLoop) readOutline(o *outline, first, last int64) error {
	if o.first <= first && last <= o.last {
		return nil
	}
	log := l.eventLog()
	var read eventlog.Outline
	var err error
	if last-first < eventlog.MaxExtent { // the next batches end nearby
		var final int64
		final, err = log.Final(l.work)
		last = max(last, min(final, last+2*eventlog.MaxExtent))
	}
	if err == nil {
		read, err = log.Outline(l.work, first-1, last+eventlog.MaxExtent, l.filter.Types)
	}
	if notGranted(err) {
		l.warnOfCut(partOfAppend, first, cutUnreadable)
	} else if err != nil {
		return l.sourceError(err)
	}
	o.commits.extents = read.Commits
	o.appends.extents = read.Appends
	o.first = first
	o.last = last
	return nil
}

func (l *batchLoop) eventLog() eventlog.Reader {
	return eventlog.Reader{DB: l.Pool.Work, Schema: l.w.spec.Store, Mode: pgx.QueryExecModeExec}
}

// cutReason says why a projection shows a part of an append.
type cutReason struct{ cause, remedy string }

var (
	cutTooLarge = cutReason{
		"it spans more than 20,000 positions or 32 MiB, together with the appends that interleave with it",
		"append fewer events at once",
	}
	cutTooSlow     = cutReason{"its events need more than Config.Timeout together", "raise projection.Config.Timeout, or append fewer events at once"}
	cutFailed      = cutReason{"its transaction has failed, and only smaller ones can find the event at fault", "fix the failure that `daybook status` shows"}
	cutUnreadable  = cutReason{"this role may not read the log", "give it the privileges from `daybook grants`"}
	cutOutOfMemory = cutReason{
		"its events need more locks or memory together than PostgreSQL has", "raise max_locks_per_transaction, or append fewer events at once",
	}
	cutForNeighbours = cutReason{
		"it has 1,000 or more events of one tenant, and has kept other tenants waiting for half a second", "commit fewer events at once",
	}
	cutOverlapping = cutReason{
		"slow transactions with several appends keep overlapping", "commit within eight seconds of a transaction's first append",
	}
)

const (
	partOfCommit = "readers may see a part of a commit"
	partOfAppend = "readers may see a part of an append"
)

// cut allows transactions to end inside the extent that keeps them from ending after a position. If that is a commit,
// its appends stay whole.
func (l *batchLoop) cut(o *outline, position int64, why cutReason) {
	if e, splits := o.commits.splitAt(position); splits {
		l.cutExtent(&o.commits, partOfCommit, e, why)
	} else if e, splits := o.appends.splitAt(position); splits {
		l.cutExtent(&o.appends, partOfAppend, e, why)
	}
}

// cutIfTooLarge reports the extents around a position that exceed a limit, and extends the cuts that continue there.
func (l *batchLoop) cutIfTooLarge(o *outline, position int64) {
	if e, splits := o.appends.extents.SplitAt(position); splits && (e.TooLarge() || o.appends.isCut(e)) {
		l.cutExtent(&o.appends, partOfAppend, e, cutTooLarge)
	}
	if e, splits := o.commits.extents.SplitAt(position); splits && (e.TooLarge() || o.commits.isCut(e)) {
		l.cutExtent(&o.commits, partOfCommit, e, cutTooLarge)
	}
}

func (l *batchLoop) cutExtent(v *level, message string, e eventlog.Extent, why cutReason) {
	if !v.isCut(e) {
		l.warnOfCut(message, e.First, why)
	}
	v.lastCut = e
}

// cutLogInterval is the shortest time between two equal lines about cuts.
const cutLogInterval = time.Second

func (l *batchLoop) warnOfCut(message string, position int64, why cutReason) {
	a := &l.appends
	a.cuts++
	if time.Since(a.warnedAt) < cutLogInterval && message == a.warning || why == cutUnreadable && !a.warnedAt.IsZero() {
		return
	}
	a.warnedAt = time.Now()
	a.warning = message
	l.w.Logger().Warn(message, "position", position, "cause", why.cause, "remedy", why.remedy, "total", a.cuts)
}
