package projection

import (
	"context"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/projection/mapping"
	"github.com/daybook-go/daybook/internal/projection/standby"
	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/worker/consumer"
	"github.com/daybook-go/daybook/internal/worker/demand"
	"github.com/daybook-go/daybook/internal/worker/service"
)

// WaiterConfig configures a [Waiter]. The zero value is valid.
type WaiterConfig struct {
	// Observer is notified of each wait. Default: none.
	Observer eventstore.Observer
}

// Waiter waits until projections have applied a write, which is identified by its token. It needs only the database, so
// it can wait for projections that run in other processes. On a streaming standby it waits until the write and its
// effects have been replayed. The result holds for one server: if a pool reaches several, wait and query in one
// transaction.
//
// A Waiter is safe for concurrent use if its Querier is.
type Waiter struct {
	//lint:ignore U1000 inner.Of reads it.
	internalsPart
	db       Querier
	observer eventstore.Observer
}

// NewWaiter returns a waiter that queries db.
func NewWaiter(db Querier, cfg WaiterConfig) *Waiter {
	if cfg.Observer == nil {
		cfg.Observer = eventstore.NopObserver{}
	}
	return &Waiter{db: db, observer: cfg.Observer}
}

// WaitFor blocks until each of the projections has applied the write that returned token. It returns immediately for
// the zero token. If ctx ends first, it returns a [*StaleError].
//
// If the wait cannot succeed, WaitFor fails immediately with one of these errors:
//
//   - [*StoppedError]: a projection is stopped or paused before the token.
//   - [*ParkedError]: a blocked partition key may hold back the write.
//   - [*eventstore.HistoryError]: the token belongs to another history, was lost in a failover, or is beyond the end of
//     the log. Discard the token.
//   - [*NotInstalledError]: a projection is not installed.
//   - [ErrInsideHandler]: a handler waits for its own projection.
//
// A standby returns these errors only if it is sure of them. It waits for a token beyond its log or of an unknown epoch,
// so give ctx a deadline.
//
// During a rebuild, WaitFor waits for the version that the program reads; see [View.Get]. If no version is readable, it
// waits for the switch, and a StaleError then wraps a [*RebuildingError]. It also waits for an automatic switch if no
// process runs the active version. A program that raises Version, runs the projection and waits therefore sees the new
// rows.
func (w *Waiter) WaitFor(ctx context.Context, token eventstore.Token, projections ...Named) (err error) {
	if token.IsZero() || len(projections) == 0 {
		return nil
	}
	noteOwnWait(ctx, token, projections...)
	counted := countRead(ctx, w.db, projections[0].ConsumerRef())
	defer counted.end(ctx, &err)
	return w.observedWait(ctx, newTokenWait(token), projections)
}

// observedWait calls waitFor within a tracing span, and reports the wait to the observer.
func (w *Waiter) observedWait(ctx context.Context, q *tokenWait, projections []Named) (err error) {
	hooks := service.TelemetryOf(ctx, w.db, projections[0].ConsumerRef().Store)
	if _, unobserved := w.observer.(eventstore.NopObserver); unobserved && hooks == nil {
		return w.waitFor(ctx, q, projections)
	}
	began := time.Now()
	names := make([]string, len(projections))
	for i, n := range projections {
		names[i] = n.ConsumerRef().Name
	}
	ctx, span := hooks.StartWait(ctx, names)
	defer span.End(&err)
	err = w.waitFor(ctx, q, projections)
	hooks.Beside(w.observer).ObserveWait(eventstore.WaitObservation{Consumers: names, Duration: time.Since(began), Err: err})
	return err
}

// Polling intervals of a wait.
const (
	firstPoll   = 200 * time.Microsecond // shorter than the time an idle projection needs to apply a write
	localPoll   = 20 * time.Millisecond  // the shortest interval if a worker in this process signals its progress
	maxPoll     = 50 * time.Millisecond  // the longest interval
	afterDemand = time.Millisecond       // the least time in which another process answers a demand
	longWait    = 10 * time.Millisecond  // after this time and two polls, a wait checks that the token's position exists
)

func (w *Waiter) waitFor(ctx context.Context, q *tokenWait, projections []Named) error {
	q.projections = projections
	for _, n := range projections {
		ref := n.ConsumerRef()
		if consumer.Inside(ctx, ref) {
			return fmt.Errorf("%w (%q version %d)", ErrInsideHandler, ref.Name, ref.Version)
		}
		if err := q.add(ref); err != nil {
			return err
		}
	}
	timer := time.NewTimer(firstPoll)
	defer timer.Stop()
	behind := &laggard{name: q.refs[0].Name, version: q.refs[0].Version}
	began, polls, announced, checkedHead := time.Now(), 0, false, false
	// next is the time of the next query. Progress of a worker in this process does not postpone the query, because
	// that worker may never reach the token.
	var next time.Time
	asker := demand.Asker{DB: w.db, Schema: q.store, Epoch: q.token.Epoch()}
	for delay := firstPoll; ; {
		moves, progress, seen := q.checkLocal(ctx, w.db)
		if progress == progressReached {
			return nil
		}
		if seen != nil && polls == 0 { // prefer the database's answer, which covers all projections
			behind = seen
		}
		interval := delay
		if moves != nil {
			interval = max(delay, localPoll)
		}
		if progress == progressBehind && next.IsZero() {
			next = time.Now().Add(interval)
		} else if progress == progressUnknown || !time.Now().Before(next) {
			pollCtx, cancel := ctx, func() {}
			if polls == 0 {
				pollCtx, cancel = backoff.Outlast(ctx)
			}
			now, err := q.pollOneServer(pollCtx, w.db, behind)
			interrupted := pollCtx.Err() != nil // a first poll that has outlasted ctx keeps its own error
			cancel()
			if err != nil {
				if interrupted {
					return q.staleError(behind, ctx.Err())
				}
				return explainAccess(err, q.store)
			}
			if behind = now; behind == nil {
				return nil
			}
			if q.askElsewhere(ctx, &asker, behind, time.Since(began)) {
				interval = max(interval, afterDemand)
			}
			if polls++; polls >= 2 && !checkedHead && !q.server.standby && time.Since(began) >= longWait {
				err := q.checkHead(ctx, w.db)
				checkedHead = !standby.MayRepeat(w.db, err)
				if err != nil && checkedHead && ctx.Err() == nil {
					return explainAccess(err, q.store)
				}
			}
			next, delay = time.Now().Add(interval), min(interval*3/2, maxPoll)
			if time.Since(began) < longWait { // most answers come in this time
				delay = min(delay, afterDemand)
			}
		}
		if !announced {
			announced = true
			defer service.BeginWait(ctx)()
		}
		timer.Reset(time.Until(next))
		select {
		case <-ctx.Done():
			return q.staleError(behind, ctx.Err())
		case <-moves:
		case <-timer.C:
		}
	}
}

// tokenWait holds the state of one wait: the token and the projections to wait for.
type tokenWait struct {
	token          eventstore.Token
	store          string
	partitions     []int32 // the partitions in the token
	positions      []int64 // the token's position in each of those partitions
	want           int64   // the highest of positions
	refs           []consumer.Ref
	names          []string
	versions       []int32
	seenBehind     []bool          // parallel to refs: the worker in this process was behind at some point of this wait
	projections    []Named         // parallel to refs
	servingBuild   *versions.Build // if the requested version is inactive, the version that reached the token
	exact          bool            // wait for the named version even if it is inactive
	reading        bool            // the wait is part of a read, which uses servingBuild
	checkedBlocked bool            // blocked keys have been checked at least once
	triedInline    bool            // pollInline has been called
	unusual        bool            // pollUsual could not answer
	row            wantedRow       // the only row that the read returns
	onlyForRow     bool            // the wait has ignored a blocked key, which other rows may depend on

	server *polledServer // shared with copies, as is replay
	replay *standby.Replay
	inTx   bool // poll in a transaction; see [standby.Pin]
	pinned pinnedRead
}

func newTokenWait(token eventstore.Token) *tokenWait {
	q := &tokenWait{token: token, server: &polledServer{}, replay: &standby.Replay{}}
	for _, m := range token.Marks() {
		q.partitions = append(q.partitions, int32(m.Partition))
		q.positions = append(q.positions, m.Position.Ordinal())
	}
	q.want = slices.Max(q.positions)
	return q
}

func (q *tokenWait) add(ref consumer.Ref) error {
	if q.store != "" && q.store != ref.Store {
		return &eventstore.InvalidError{
			Field: "projections", Value: ref.Name, Reason: "belongs to a different store than the previous projection",
			Remedy: "wait for the projections of one store at a time",
		}
	}
	q.store, q.refs = ref.Store, append(q.refs, ref)
	q.seenBehind = append(q.seenBehind, false)
	q.names, q.versions = append(q.names, ref.Name), append(q.versions, int32(ref.Version))
	return nil
}

// localProgress is the progress of a wait according to the workers in this process.
type localProgress uint8

const (
	progressUnknown localProgress = iota // a query is needed
	progressReached                      // all projections run here, on the same database, and have committed the token
	progressBehind                       // a projection runs here and has not reached the token
)

// checkLocal checks the progress of the workers in this process. No query is needed if a worker is still behind the
// token, or reaches it during the wait. It asks all workers that are behind. seen is the progress of the first one,
// and moves is closed when that one advances.
func (q *tokenWait) checkLocal(ctx context.Context, db Querier) (moves <-chan struct{}, progress localProgress, seen *laggard) {
	progress = progressReached
	for i, ref := range q.refs {
		reached, moved := consumer.ReachedBy(ref, q.token.Epoch())
		switch {
		case moved == nil:
			progress = progressUnknown
		case !q.reached(reached.Applied):
			q.seenBehind[i] = true
			reached.Pace.Reach(q.want)
			if seen == nil {
				moves, seen = moved, &laggard{name: ref.Name, version: ref.Version, have: q.lowest(reached.Applied)}
			}
		case !q.seenBehind[i]: // it reached the token before this wait, and a crash or failover may have undone that commit
			progress = progressUnknown
		case slices.Min(q.positions) <= reached.TimelineStart: // the write precedes a failover, and only the database knows whether it survived
			progress = progressUnknown
		case reached.Home != db || reached.BlockedTenant || q.hasBlockedPartition(reached.BlockedPartitions): // db may be a lagging replica, or a key may be blocked
			progress = progressUnknown
		case q.hasBacklog(ctx, reached.Behind):
			progress = progressUnknown
		}
	}
	if seen != nil {
		progress = progressBehind
	}
	return moves, progress, seen
}

// hasBacklog reports whether the tenant of ctx is among those that are behind. A wait without a tenant waits for all.
func (q *tokenWait) hasBacklog(ctx context.Context, behind map[string]struct{}) bool {
	if len(behind) == 0 {
		return false
	}
	tenant := mapping.NewScope(ctx, q.store).Tenant
	_, own := behind[tenant]
	return own || tenant == ""
}

// hasBlockedPartition reports whether one of the token's partitions has blocked keys. Only the database lists them.
func (q *tokenWait) hasBlockedPartition(partitions map[int]struct{}) bool {
	return slices.ContainsFunc(q.partitions, func(p int32) bool {
		_, ok := partitions[int(p)]
		return ok
	})
}

// lowest returns the lowest position that p has reached in the token's partitions.
func (q *tokenWait) lowest(p consumer.Progress) int64 {
	have := int64(math.MaxInt64)
	for _, partition := range q.partitions {
		have = min(have, p.At(int(partition)).Ordinal())
	}
	return have
}

// reached reports whether p has reached the token in all of the token's partitions.
func (q *tokenWait) reached(p consumer.Progress) bool {
	for i, partition := range q.partitions {
		if p.At(int(partition)).Ordinal() < q.positions[i] {
			return false
		}
	}
	return true
}

func (q *tokenWait) staleError(b *laggard, cause error) error {
	if b.cause != nil {
		cause = fmt.Errorf("%w: %w", b.cause, cause)
	}
	return &StaleError{
		Projection: b.name, Version: b.version, Want: eventstore.PositionAt(q.want), Have: eventstore.PositionAt(b.have),
		Behind: max(q.want-b.have, 0), Idle: b.idle && !b.standby, Standby: b.standby, Err: cause,
	}
}
