package consumer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/worker/report"
	"github.com/daybook-go/daybook/internal/worker/service"
)

// attemptResult is the state of an attempt before its commit.
type attemptResult struct {
	conn        *service.Conn // nil if none was acquired
	plan        Plan
	last        *pgx.Batch // the statements to send with COMMIT
	err         error
	fromApplier bool // err comes from the Applier, not from the worker's own statements
	timedOut    bool // err occurred after Config.Timeout
}

// attempt calls f under Config.Timeout, if there is one, and returns its result. The error is set only if f was
// abandoned. The connection of an abandoned call is closed.
func (t *term) attempt(ctx context.Context, events []eventstore.RecordedEvent, f func(context.Context, *attemptResult)) (attemptResult, error) {
	return t.attemptCall(ctx, t.w.callOf(events), f)
}

func (t *term) attemptCall(ctx context.Context, c call, f func(context.Context, *attemptResult)) (attemptResult, error) {
	var r attemptResult
	timeout, calls := t.w.cfg.Timeout, t.w.cfg.calls
	if timeout == 0 {
		f(ctx, &r)
		return r, nil
	}
	began := time.Now()
	err := calls.Call(ctx, c, timeout, func(ctx context.Context) error {
		f(ctx, &r)
		r.timedOut = r.err != nil && ctx.Err() != nil
		return nil
	})
	if !errors.Is(err, service.ErrAbandoned) {
		if err != nil {
			r.err, r.fromApplier, r.timedOut = err, true, false
		} else if r.timedOut {
			t.w.batchLimit.shrink(c.events)
		}
		return r, nil
	}
	t.w.Logger().Warn("handler abandoned: it ignores the end of its context; its transaction cannot commit",
		"type", c.firstType, "position", c.first.String(), "events", c.events, "since", began)
	switch hung := calls.Hung(); {
	case t.work.Err() != nil:
		return attemptResult{}, context.Cause(t.work)
	case len(hung) > calls.limit:
		return attemptResult{}, Stop(report.Mark(fmt.Errorf("consumer: %s has stopped: %s; the limit per process is %d: make them return when ctx ends, and restart the process",
			t.Ref(), summarize(hung), calls.limit), report.HungHandler, ""))
	}
	t.w.batchLimit.shrink(c.events)
	return attemptResult{}, t.timeoutError(&stillRunsError{timeout}, c.events)
}

// batchLimit limits the size of transactions after a timeout, or a lack of memory.
type batchLimit struct {
	events    int  // 0 means no limit
	slow      int  // slow transactions that have succeeded under this limit
	onTrial   bool // the limit was raised although transactions were slow
	badTrials int  // such limits that have led to a timeout
	forMemory bool // a larger transaction has run out of memory, so a quick one says nothing about the next size
}

const (
	// A limit is raised on trial after trialAfter slow transactions. Each bad trial doubles that, up to maxBadTrials times.
	trialAfter   = 8
	maxBadTrials = 7
)

// shrink limits the next transactions to half the size of one that has timed out.
func (b *batchLimit) shrink(n int) {
	if b.onTrial {
		b.badTrials = min(b.badTrials+1, maxBadTrials)
	}
	*b = batchLimit{events: max(n/2, 1), badTrials: b.badTrials}
}

// shrinkForMemory is shrink for a transaction that has run out of memory. Such a failure can also hit other sessions, so
// the limit grows as rarely as after slow transactions.
func (b *batchLimit) shrinkForMemory(n int) {
	b.shrink(n)
	b.forMemory = true
}

// grow doubles the limit after a transaction that took at most a quarter of the timeout. It also does so after several
// slower ones, because their time may not depend on their size.
func (b *batchLimit) grow(took, timeout time.Duration, batchSize int) {
	if b.events == 0 {
		return
	}
	slow := b.forMemory || took > timeout/4
	if slow {
		if b.slow++; b.slow < trialAfter<<b.badTrials {
			return
		}
	}
	*b = batchLimit{events: 2 * b.events, onTrial: slow, badTrials: b.badTrials, forMemory: b.forMemory}
	if b.events >= batchSize {
		b.events = 0
	}
	if !slow {
		b.badTrials = 0
	}
}

// limitSize returns how many of n events fit the batch limit.
func (t *term) limitSize(n int) int {
	if l, ok := t.w.spec.Applier.(Limiter); ok {
		n = min(n, l.BatchLimit())
	}
	return min(n, cmp.Or(t.w.batchLimit.events, n))
}

// timeoutError returns the failure of an attempt at n events that has timed out. If n is above 1, the slow event is
// unknown. It ignores the connection's state, because pgx closes a connection whose statement is cancelled.
func (t *term) timeoutError(err error, n int) *failedError {
	f := &failedError{index: -1, kind: eventstore.Transient, err: err, timedOut: true}
	if n > 1 {
		return f
	}
	f.index = 0
	if _, abandoned := errors.AsType[*stillRunsError](err); abandoned {
		return f
	}
	if e, ok := errors.AsType[*EventError](err); ok {
		err = e.Err
	}
	f.err = fmt.Errorf("handler was not done "+afterTimeout+": %w", t.w.cfg.Timeout, err)
	f.kind = t.w.kindOf(err)
	return f
}

// abandonedHandlers tracks handlers that ignore the end of their context. A consumer stops when it exceeds the limit.
type abandonedHandlers struct {
	service.Guard[call]
	limit int
}

// processAbandoned is shared by all consumers, because leaked goroutines burden the whole process.
var processAbandoned = &abandonedHandlers{limit: 64}

// call identifies one run of a worker's handlers.
type call struct {
	w         *Worker
	firstType string
	first     eventstore.Position
	events    int
}

func (w *Worker) callOf(events []eventstore.RecordedEvent) call {
	if len(events) == 0 {
		return call{w: w}
	}
	return call{w, events[0].Type, events[0].Position, len(events)}
}

func (c call) String() string {
	if c.events > 1 {
		return fmt.Sprintf("a batch of %d events that starts with %q at position %s", c.events, c.firstType, c.first)
	}
	return fmt.Sprintf("%q at position %s", c.firstType, c.first)
}

// describeHung describes the worker's abandoned handlers. It is empty if there are none.
func (w *Worker) describeHung() string {
	return service.DescribeHung(slices.DeleteFunc(w.cfg.calls.Hung(), func(h *service.Hung[call]) bool { return h.Label.w != w }))
}

// hangsAt reports whether an abandoned handler of this consumer still runs for the event at a position. Handlers that
// were abandoned in a batch of several events do not count.
func (w *Worker) hangsAt(at eventstore.Position) bool {
	return slices.ContainsFunc(w.cfg.calls.Hung(), func(h *service.Hung[call]) bool {
		return h.Label.w.spec.Ref == w.spec.Ref && h.Label.events == 1 && h.Label.first == at
	})
}

// summarize names the consumers and event types with the most abandoned handlers.
func summarize(hung []*service.Hung[call]) string {
	const maxNamed = 5
	count := map[string]int{}
	for _, h := range hung {
		count[fmt.Sprintf("%s for %q", h.Label.w.spec.Ref, h.Label.firstType)]++
	}
	names := slices.SortedFunc(maps.Keys(count), func(a, b string) int { return cmp.Or(count[b]-count[a], cmp.Compare(a, b)) })
	for i, name := range names {
		names[i] = fmt.Sprintf("%d of %s", count[name], name)
	}
	if len(names) > maxNamed {
		names = append(names[:maxNamed], fmt.Sprintf("%d more", len(names)-maxNamed))
	}
	return fmt.Sprintf("%d handlers ignore the end of their context and still run: %s", len(hung), strings.Join(names, ", "))
}
