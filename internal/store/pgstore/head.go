package pgstore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/logtail"
)

// head tracks the safe head, the position at or below which no more events can appear.
//
// Before a writer draws a position, it registers that it will write above X, the last position drawn. The registration
// is a shared advisory lock that lasts until the transaction ends. A reader first reads H, the highest committed
// position, and then the lowest registered X. In a later statement, it may read up to the lower of the two.
//
// This is safe because the writer of any position at or below H registered before H was read. If its lock still exists,
// the safe head is below its positions. Otherwise its transaction has ended, and PostgreSQL makes a commit visible
// before it releases the locks.
type head struct {
	// highest is the greatest H seen. A committed row has this position, so it disappears only if commits are lost.
	highest atomic.Int64
	// safe is the greatest safe head seen. A later reading may be lower, because a writer can register a slightly
	// outdated X. That is harmless: all positions up to the maximum are final.
	safe atomic.Int64
	// timelineStart is store.timeline_start at the last reading, or the maximum while a failover is not yet recorded.
	timelineStart atomic.Int64
	// wakeUps is the generation of Store.wake when the latest reading began. Only later wake-ups require another
	// reading.
	wakeUps atomic.Int64
	// risen is broadcast when safe rises, so that one reader's poll serves all.
	risen backoff.Signal
	loss  seenLoss
}

func raise(v *atomic.Int64, to int64) {
	for {
		old := v.Load()
		if to <= old || v.CompareAndSwap(old, to) {
			return
		}
	}
}

// headIsStale reports whether a commit was announced after the latest reading began.
func (s *Store) headIsStale() bool { return int64(s.wake.Generation()) > s.head.wakeUps.Load() }

// wantsNewHead reports whether a follower that reads after a position would come back at once for a newer safe head.
func (s *Store) wantsNewHead(after int64) bool {
	return s.head.safe.Load()-after <= sparsePage && s.headIsStale()
}

// queueHead adds the query for the safe head to p. Events must be read by a later statement, because they need a newer
// snapshot. That statement gets the safe head from a transaction-local setting. The query searches only from the known
// position on, so that it locks only the newest table partitions.
func (s *Store) queueHead(p *pipeline, known int64, got *headReading) {
	got.hints = s.tail.BeginReading()
	got.wakeUps = int64(s.wake.Generation())
	p.add(s.bound(p, s.sql.safeHead, known), func(rows pgx.Rows) error {
		if !rows.Next() {
			return rows.Err()
		}
		var setting string
		return rows.Scan(&got.highest, &got.safe, &got.timelineStart, &got.repair, &got.knownLost, &setting)
	}, known)
}

// headReading is the result of the query that queueHead adds.
type headReading struct {
	highest, safe *int64
	timelineStart int64
	wakeUps       int64
	hints         logtail.Reading
	repair        bool // the sequence must be advanced
	knownLost     bool // the highest position known was lost in a failover
}

// recordHead updates the head from a reading. ok is false if the log has no row at or above the known position, which
// means that commits were lost.
func (s *Store) recordHead(got headReading, known int64) (safe int64, ok bool) {
	defer raise(&s.head.wakeUps, got.wakeUps)
	if known > 0 && (got.highest == nil || *got.highest < known || got.knownLost) {
		s.head.loss.missed.Store(known)
	}
	s.recordLossSoon()
	// Store the timeline's start first, so that a reader that sees a position of a new timeline also sees its start.
	if s.head.timelineStart.Swap(got.timelineStart) != got.timelineStart {
		defer s.tail.Reset()
	}
	if got.repair {
		s.ensureRangesSoon()
	}
	if got.highest == nil {
		s.tail.EndReading(got.hints, 0)
		return 0, known == 0
	}
	defer s.tail.EndReading(got.hints, *got.highest)
	lost := (got.knownLost || *got.highest < known) && known > 0
	if lost { // first, so that a lost commit in memory cannot raise the head again
		s.tail.Reset()
	}
	if lost && s.head.highest.CompareAndSwap(known, *got.highest) {
		s.head.safe.Store(max(*got.safe, 0))
		s.tail.Reset()
		s.cfg.Logger.Error("daybook: commits were lost in a failover or recovery; reconcile external systems that received them",
			"lost_position", known)
	}
	raise(&s.head.highest, *got.highest)
	if got.safe != nil && *got.safe > s.head.safe.Load() {
		raise(&s.head.safe, *got.safe)
		s.head.risen.Broadcast()
	}
	return s.head.safe.Load(), true
}

func (s *Store) lostCommitsError(known int64) error {
	return &eventstore.HistoryError{
		Reason: fmt.Sprintf("the log ended at position %d or later and now ends before it: commits were lost, "+
			"by a fail-over to a lagging standby or a restore", known),
		Remedy: "stop all programs, find out what is missing, run `daybook epoch new`, and rebuild what was ahead",
	}
}

// SafeHead returns the position at or below which no more events can appear. It never decreases during the life of a
// Store, unless a failover loses commits.
//
// The guarantee depends on the sequence log_position. Never restart that sequence. The safe head stands still while its
// cache is above 1, or the trigger register is disabled.
func (s *Store) SafeHead(ctx context.Context) (eventstore.Position, error) {
	known := s.head.highest.Load()
	var got headReading
	p := newPipeline()
	s.queueHead(p, known, &got)
	if err := s.run(ctx, p); err != nil {
		return eventstore.Position{}, fmt.Errorf("postgres: read safe head: %w", err)
	}
	safe, ok := s.recordHead(got, known)
	if !ok {
		return eventstore.Position{}, s.lostCommitsError(known)
	}
	return eventstore.PositionAt(safe), nil
}

// startDistance is how far below the last drawn position the first search for the end of the log begins.
const startDistance = 1_000

// startHead finds the highest committed position when the store opens. It searches near the last drawn position first,
// and widens the search only if nothing is there, as after many rollbacks.
func (s *Store) startHead(ctx context.Context) error {
	if err := s.repairSequence(ctx); err != nil {
		return err
	}
	var drawn int64
	if err := s.pool.QueryRow(ctx, s.sql.lastDrawn).Scan(&drawn); err != nil {
		return fmt.Errorf("postgres: read last position: %w", err)
	}
	for _, distance := range [...]int64{startDistance, 1_000_000, drawn} {
		var got headReading
		p := newPipeline()
		s.queueHead(p, max(drawn-distance, 0), &got)
		if err := s.run(ctx, p); err != nil {
			return fmt.Errorf("postgres: read safe head: %w", err)
		}
		if got.highest != nil {
			s.recordHead(got, 0)
			break
		}
		if distance >= drawn { // the search has covered the whole log
			break
		}
	}
	return nil
}

// Blocker returns the oldest transaction that is writing to the log, and reports whether there is one. Every append is
// a blocker for a moment. A lasting blocker is a transaction that has appended and has not ended.
func (s *Store) Blocker(ctx context.Context) (postgres.Blocker, bool, error) {
	var b postgres.Blocker
	var age float64
	var above int64
	err := s.sources.Try(ctx, s.pool, func() error {
		var held bool
		if err := s.pool.QueryRow(ctx, pgsql.Expand(eventlog.AnyBlockerSQL, s.cfg.Schema)).Scan(&held); err != nil || !held {
			return cmp.Or(err, pgx.ErrNoRows)
		}
		row := s.pool.QueryRow(ctx, s.sources.Adapt(s.sql.blocker), s.head.highest.Load())
		return row.Scan(&b.PID, &b.Application, &b.State, &age, &above, &b.Prepared)
	})
	if errors.Is(err, pgx.ErrNoRows) {
		return postgres.Blocker{}, false, nil
	} else if err != nil {
		return postgres.Blocker{}, false, fmt.Errorf("postgres: find the blocker of the safe head: %w", err)
	}
	b.Above = eventstore.PositionAt(above)
	b.Age = max(time.Duration(age*float64(time.Second)), s.blockerTimer.Since(b.PID, above))
	return b, true, nil
}

// HeadToken implements [postgres.Store.HeadToken].
func (s *Store) HeadToken(ctx context.Context) (eventstore.Token, error) {
	highest, err := s.highestCommitted(ctx)
	if err != nil || highest == 0 {
		return eventstore.Token{}, err
	}
	marks := make([]eventstore.Mark, s.partitions)
	for partition := range marks {
		marks[partition] = eventstore.Mark{Partition: partition, Position: eventstore.PositionAt(highest)}
	}
	return eventstore.MakeToken(s.epoch, marks...), nil
}
