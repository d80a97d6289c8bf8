package report

import (
	"cmp"
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/command/ability"
)

// maxWork is the number of different works that a [Tally] counts. Further ones are counted together, as otherWork.
const maxWork, otherWork = 1000, "(other)"

// Tally counts how work ends, in bounded memory. The zero value is ready, and safe for concurrent use. A nil Tally counts
// nothing.
type Tally struct {
	mu       sync.RWMutex
	counters map[Work]*counter
	onFault  func()
	speedups atomic.Pointer[ability.Collector] // nil outside an App
}

// Record counts work that has just ended. For a fault, err describes it.
func (t *Tally) Record(w Work, e Ending, err error) {
	if e != Uncounted {
		t.Begin(w).End(e, err)
	}
}

// Call is work that has begun.
type Call struct {
	tally   *Tally
	kind    WorkKind
	counter *counter
	began   time.Time
	pool    *pgxpool.Pool
}

// Begin notes that a caller waits for some work, which then counts as hanging if it does not end. The caller must call
// [Call.End] once.
func (t *Tally) Begin(w Work) Call {
	if t == nil {
		return Call{}
	}
	c := Call{tally: t, kind: w.Kind, counter: t.counterOf(w), began: time.Now()}
	c.counter.begin(c.began)
	return c
}

// Elapsed returns the time since the call began.
func (c Call) Elapsed() time.Duration { return time.Since(c.began) }

// End counts the ending of the call. For a fault, err describes it.
func (c Call) End(e Ending, err error) {
	if c.tally == nil {
		return
	}
	fault := c.describe(e, err)
	if e == Unanswered && !c.counter.excusesSilence() {
		fault = c.describe(TimedOut, err)
	}
	c.counter.end(c.began, time.Now(), e, fault)
	if fault == nil {
		return
	}
	c.tally.mu.RLock()
	notify := c.tally.onFault
	c.tally.mu.RUnlock()
	if notify != nil {
		notify()
	}
}

// describe returns nil unless e is a fault.
func (c Call) describe(e Ending, err error) *Failure {
	if e != Failed && e != TimedOut {
		return nil
	}
	unknown := HandlerError
	if c.kind == ReadWork || c.kind == StoreWork {
		unknown = Other
	}
	fault := newFailure(cmp.Or(err, errUndescribed), unknown)
	// The store marks an interrupted statement as an outage.
	if e == TimedOut && (fault.Cause == unknown || fault.Cause == DatabaseUnavailable) {
		fault.Cause = TooSlow
		blamePool(fault, c.pool)
	}
	return fault
}

func (t *Tally) counterOf(w Work) *counter {
	t.mu.RLock()
	c := t.counters[w]
	t.mu.RUnlock()
	if c != nil {
		return c
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.counters == nil {
		t.counters = map[Work]*counter{}
	}
	if t.counters[w] == nil && len(t.counters) >= maxWork {
		w = Work{Kind: w.Kind, Name: otherWork}
	}
	if t.counters[w] == nil {
		t.counters[w] = new(counter)
	}
	return t.counters[w]
}

// Results returns the results of the work that was recently done, in no order.
func (t *Tally) Results() []Result { return t.resultsAt(time.Now()) }

func (t *Tally) resultsAt(now time.Time) (all []Result) {
	if t == nil {
		return nil
	}
	t.mu.RLock()
	defer t.mu.RUnlock()
	for w, c := range t.counters {
		if r := c.result(now); r.Total() > 0 || r.Trouble != nil {
			r.Work = w
			all = append(all, r)
		}
	}
	return all
}

// callOnFault makes t call notify after each fault.
func (t *Tally) callOnFault(notify func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.onFault = notify
}

type tallyKey struct{}

// WithTally returns the context with which an App opens its store. The store then counts in t, and reports it.
func WithTally(ctx context.Context, t *Tally) context.Context {
	return context.WithValue(ctx, tallyKey{}, t)
}
