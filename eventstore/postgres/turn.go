package postgres

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"time"
)

// rotation schedules the removal of expired idempotency keys. The outcomes table has two table partitions. A rotation
// truncates the older one and directs new outcomes to it.
type rotation struct {
	lastCheck atomic.Int64 // nanoseconds since processStart
	working   atomic.Bool
}

// processStart is the origin for durations on the monotonic clock.
var processStart = time.Now()

// begin schedules the first check at a random time within the interval. Of many short-lived processes, only a few then
// run a check.
func (t *rotation) begin(every time.Duration) {
	t.lastCheck.Store(int64(time.Since(processStart) - rand.N(every)))
}

// rotationInterval returns how often to check for a due rotation. It is a fraction of KeepKeys, so that keys are
// removed soon after they expire.
func (s *Store) rotationInterval() time.Duration {
	return min(max(s.cfg.KeepKeys/16, 100*time.Millisecond), time.Minute)
}

// rotateOutcomes rotates the outcomes table if that is due. Any number of processes may call it concurrently.
func (s *Store) rotateOutcomes(ctx context.Context) error {
	s.rotation.lastCheck.Store(int64(time.Since(processStart)))
	var turned *bool
	if err := s.pool.QueryRow(ctx, s.sql.turnOutcomes, s.cfg.KeepKeys, s.now()).Scan(&turned); err != nil {
		return fmt.Errorf("postgres: remove expired idempotency keys: %w", err)
	}
	if turned == nil {
		s.cfg.Logger.Warn("daybook: expired idempotency keys are retained while older asynchronous commands are unfinished: run a dispatcher")
	} else if *turned {
		s.cfg.Logger.Info("daybook: removed idempotency keys older than Config.KeepKeys", "keep", s.cfg.KeepKeys)
	}
	return nil
}

// rotateSoon starts rotateOutcomes in the background if this process has not checked recently. It makes keys expire in
// programs that do not call Run.
func (s *Store) rotateSoon() {
	if time.Since(processStart)-time.Duration(s.rotation.lastCheck.Load()) >= s.rotationInterval() {
		s.inBackground(&s.rotation.working, s.rotateOutcomes, keysNotRemoved)
	}
}
