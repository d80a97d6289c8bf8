package runtime

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"
	lru "github.com/hashicorp/golang-lru/v2"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/worker/consumer"
	"github.com/daybook-go/daybook/internal/worker/staging"
)

// A local step is a command that runs in the transaction that sends it, instead of passing through the outbox. Running
// local steps has two phases:
//
//  1. Deciding (local_decide.go) writes nothing. The aggregates decide on the commands, and copies of the instances react
//     to the resulting events, which yields the next commands. No reader of the log waits during this phase.
//  2. Storing (local_store.go) appends all events at once. The instances then react to the stored events, whose positions
//     and times were unknown before.
//
// A command that is slow, fails, conflicts or would overtake earlier work is deferred: it stays among the transaction's
// sends, and reaches a dispatcher like any other command.

const (
	// maxStragglers limits the deferred commands that are still deciding. At the limit, no local step starts.
	maxStragglers = 256
	// handledEvents is the most events of local steps that are remembered; see localState.handled.
	handledEvents = 1 << 18
	// firstBatch is the value of localState.batch before any step has run.
	firstBatch = 100
	// batchShare is the part of a transaction's capacity that a batch should use. The rest is for a batch with more steps.
	batchShare = 0.25
	// After pauseAfterMisses consecutive transactions that deferred all commands of a type, the type is not tried for
	// localPause.
	pauseAfterMisses = 3
	localPause       = time.Second
)

// localState is the state of a saga's local steps that outlives a transaction.
type localState struct {
	*staging.Executor
	// handled has the IDs of committed events that a local step delivered to its instance, and that concern no other
	// instance. It only saves work: the history identifies such events as duplicates too. Its values are their positions.
	handled *lru.Cache[uuid.UUID, int64]

	summary atomic.Pointer[backlogSummary] // never nil
	behind  atomic.Bool                    // the backlog after the summary was long
	batch   atomic.Int64                   // the number of events whose local steps fit one transaction

	handlers atomic.Int32 // commands that are on the bus
	deciding atomic.Int32 // those of them that have not handed over their events yet

	mu       sync.Mutex
	misses   map[string]missRecord // by command type
	overhead consumer.Overhead     // of the deciding phase
}

type missRecord struct {
	count int
	last  time.Time
}

// newLocalState returns nil if the saga has no local steps.
func (sg *Saga) newLocalState(source consumer.Source) *localState {
	_, readsTopic := source.(consumer.NamedSource)
	sharesCommits := sg.executor.Store != nil
	if len(staging.Obstacles(sg.versions, sg.cfg.LocalBudget, sharesCommits, readsTopic)) > 0 {
		return nil
	}
	handled, _ := lru.New[uuid.UUID, int64](handledEvents) // the size is valid
	l := &localState{Executor: sg.executor, handled: handled, misses: map[string]missRecord{}}
	l.summary.Store(&backlogSummary{})
	l.batch.Store(firstBatch)
	return l
}

// forgetHandled drops the handled events that the consumer has passed.
func (l *localState) forgetHandled(checkpoint int64) {
	for id, position, ok := l.handled.GetOldest(); ok && position <= checkpoint; id, position, ok = l.handled.GetOldest() {
		l.handled.Remove(id)
	}
}

// worthTrying reports whether a command of the given type should run as a local step.
func (l *localState) worthTrying(commandType string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	m, route := l.misses[commandType], l.Route(commandType)
	return route.CanBeLocal() && (m.count < pauseAfterMisses || time.Since(m.last) > localPause)
}

// recordResults takes the command types that one transaction has tried, and whether it stored any command of each.
func (l *localState) recordResults(stored map[string]bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for commandType, ok := range stored {
		if ok {
			delete(l.misses, commandType)
		} else {
			l.misses[commandType] = missRecord{l.misses[commandType].count + 1, time.Now()}
		}
	}
}

// WaitForLocalSteps waits up to a second for the handlers of local steps. Call it after the consumers have stopped. A
// decision that takes longer can have no effect.
func (sg *Saga) WaitForLocalSteps() {
	if sg.local == nil {
		return
	}
	for began := time.Now(); sg.local.handlers.Load() > 0; backoff.Sleep(context.Background(), time.Millisecond) {
		if time.Since(began) > time.Second {
			return
		}
	}
}

// AlreadyApplied implements [consumer.Skipper].
func (a eventApplier) AlreadyApplied(e *eventstore.RecordedEvent) bool {
	return a.sg.local != nil && a.sg.local.handled.Contains(e.ID)
}

// BatchLimit implements [consumer.Limiter]. Commands that do not fit a transaction go through the outbox, and later
// commands for their targets have to follow them. In a burst, that would keep busy targets out of local steps.
func (a eventApplier) BatchLimit() int {
	if a.sg.local == nil {
		return a.sg.cfg.BatchSize
	}
	return int(a.sg.local.batch.Load())
}

// Committed implements [consumer.Committed]. It also fits the size of the next batches to the local steps of this one.
func (p *eventPlan) Committed() {
	p.logUnmatched()
	p.txn.Committed()
	if p.local == nil || len(p.events) == 0 {
		return
	}
	p.local.fitBatch(p.events[len(p.events)-1].index+1, p.cfg.BatchSize, p.localShare, p.localTime)
}

// decidingTime is the duration of a deciding phase and its limit. It is zero if no step was decided.
type decidingTime struct{ took, limit time.Duration }

// fitBatch sets the size of the next batches, after the steps of some events have used a share of the capacity. The steps
// of one instance wait for each other's round trips however small the batch is, so that time does not count.
func (l *localState) fitBatch(events, most int, share float64, t decidingTime) {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case t.took == 0:
	case t.took >= t.limit: // the phase was cut short, so its time says nothing about the overhead
		share = max(share, 1)
	default:
		if fixed := l.overhead.Observe(events, t.took); events > 1 { // only a larger batch shows what one event costs
			share = max(share, float64(t.took-fixed)/float64(t.limit-fixed))
		}
	}
	size, limit := float64(events), float64(l.batch.Load())
	if share > batchShare || size >= limit {
		l.batch.Store(int64(max(1, min(size*batchShare/share, 2*limit, float64(most)))))
	}
}

// maxLocalTime limits each phase of local steps, so that the transaction stays within its timeouts.
func (t *txn) maxLocalTime() time.Duration { return min(t.cfg.Timeout/4, t.cfg.Lease/2) }

// runLocalSteps executes those of the transaction's commands that can be local steps, and lets their instances react.
// after is the position up to which the transaction applies the saga's events, or 0. ended is closed when
// the transaction has ended. It is nil if the transaction is shared with other plans, which must not hold back the safe
// head.
func (t *txn) runLocalSteps(ctx context.Context, tx pgx.Tx, b *pgx.Batch, after int64, ended <-chan struct{}) error {
	if t.local == nil || ended == nil || len(t.sends) == 0 || t.local.deciding.Load() >= maxStragglers {
		return nil
	}
	d := newDecider(t, ended)
	decided := d.decideAll(ctx)
	t.localShare = d.share()
	if len(decided) > 0 {
		t.localTime = decidingTime{took: time.Since(d.began), limit: d.timeLimit}
	}
	steps, err := t.storeSteps(ctx, tx, b, decided, after)
	for _, step := range steps {
		d.tried[step.Type] = true
	}
	t.local.recordResults(d.tried)
	return err
}
