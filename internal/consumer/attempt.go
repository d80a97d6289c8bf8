package consumer

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/worker/service"
)

// ErrAbstain is returned by an [Applier] that leaves a batch to another process. The worker releases its lease and
// consults Spec.Abstains before it takes it again.
var ErrAbstain = errors.Join(ErrEnding, errMoved)

// acquire returns a connection for the Applier. One without a timeout runs no user code in its transaction.
func (t *Tenure) acquire(ctx context.Context) (*service.Conn, error) {
	acquire := t.pool.Acquire
	if t.w.cfg.Timeout == 0 {
		acquire = t.pool.AcquireShort
	}
	conn, err := acquire(ctx)
	if err != nil {
		return nil, t.unavailable(err)
	}
	return conn, nil
}

// made is what has come of an attempt that is not committed.
type made struct {
	s    *service.Conn // nil when there was none yet
	plan Plan
	tx   pgx.Tx
	last *pgx.Batch
	err  error
	user bool // err is of the Applier, and not of the connection
	late bool // it failed, and its time was over
}

// stillRunsError is of a handler that ignores its context.
type stillRunsError struct{ limit time.Duration }

func (e *stillRunsError) Error() string {
	return fmt.Sprintf("handler still runs: it ignores the end of its context, which came after %v (Config.Timeout)", e.limit)
}

// attempt calls f under Config.Timeout, if there is one, and returns its result. The error is set only if f was abandoned,
// which cuts its connection.
func (t *Tenure) attempt(ctx context.Context, events []eventstore.RecordedEvent, f func(context.Context, *made)) (made, error) {
	var m made
	limit, calls := t.w.cfg.Timeout, t.w.cfg.calls
	if limit == 0 {
		f(ctx, &m)
		return m, nil
	}
	began := time.Now()
	err := calls.Call(ctx, call{t.w, events}, limit, func(ctx context.Context) error {
		f(ctx, &m)
		m.late = m.err != nil && ctx.Err() != nil
		return nil
	})
	if !errors.Is(err, service.ErrAbandoned) {
		if err != nil {
			m.err, m.user, m.late = err, true, false
		} else if m.late {
			t.fewer(len(events))
		}
		return m, nil
	}
	t.w.log.Warn("a handler ignores the end of its context and still runs; what it does takes no effect any more",
		"type", events[0].Type, "position", events[0].Position.String(), "events", len(events), "since", began)
	switch hung := calls.Hung(); {
	case t.work.Err() != nil:
		return made{}, context.Cause(t.work)
	case len(hung) > calls.limit:
		return made{}, &stopError{fmt.Errorf("consumer: %s cannot go on: %s; a process bears %d: let them watch ctx, and start the process again",
			t.w.spec.Ref, summarize(hung), calls.limit)}
	}
	t.fewer(len(events))
	return made{}, t.late(&stillRunsError{limit}, len(events))
}

// fewer lets the next transactions have half as many events as one that took too long.
func (t *Tenure) fewer(n int) { t.w.most = max(n/2, 1) }

// more lets transactions grow again, as long as they take a small part of their time.
func (t *Tenure) more(took time.Duration) {
	if t.w.most == 0 || took > t.w.cfg.Timeout/4 {
		return
	}
	if t.w.most *= 2; t.w.most >= t.w.cfg.BatchSize {
		t.w.most = 0
	}
}

// atMost is how many of n events are tried at once.
func (t *Tenure) atMost(n int) int {
	if t.w.most > 0 {
		return min(n, t.w.most)
	}
	return n
}

// late is a failure through time that was over. Of several events nobody knows which one has used it up. Whatever the handler
// says, it has failed: the end of its context may look as if the connection had been lost.
func (t *Tenure) late(err error, n int) *failedError {
	f := &failedError{index: -1, kind: eventstore.Transient, err: err, late: true}
	if n > 1 {
		return f
	}
	f.index = 0
	var still *stillRunsError
	if errors.As(err, &still) {
		return f
	}
	var at *EventError
	if errors.As(err, &at) {
		err = at.Err
	}
	f.err = fmt.Errorf("handler was not done after %v (Config.Timeout): %w", t.w.cfg.Timeout, err)
	f.kind = t.w.kindOf(err)
	return f
}
