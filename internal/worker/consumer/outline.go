package consumer

import (
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/store/eventlog"
)

// outline holds the extents in one part of the log, so that consecutive batches share a query.
type outline struct {
	eventlog.Outline
	// It answers for the events from first on, and for the ends of transactions up to last.
	first, last int64
	asked       int64 // the last position of the latest question
}

// readOutline lets o answer for the events from first on, and for the positions up to last, which the worker has read.
func (l *batchLoop) readOutline(o *outline, first, last int64) error {
	nearby := o.asked == 0 || last-o.asked < eventlog.MaxExtent
	if o.asked = last; o.first <= first && last <= o.last {
		return nil
	}
	log := l.eventLog()
	var read eventlog.Outline
	var err error
	if last-first < eventlog.MaxExtent && nearby { // the next questions are probably nearby too
		var final int64
		final, err = log.Final(l.work)
		last = max(last, min(final, last+2*eventlog.MaxExtent))
	}
	if err == nil {
		read, err = log.Outline(l.work, first-1, last+eventlog.MaxExtent, l.filter.Types)
	}
	if err != nil {
		return l.sourceError(err)
	}
	*o = outline{read, first, last, o.asked}
	return nil
}

func (l *batchLoop) eventLog() eventlog.Reader {
	return eventlog.Reader{DB: l.Pool.Work, Schema: l.w.spec.Store, Mode: pgx.QueryExecModeExec}
}
