package pgstore

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/daybook-go/daybook/internal/store/losses"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// lossRetry is the least time between two attempts to record a loss.
const lossRetry = 5 * time.Second

// seenLoss is what this process knows of lost commits.
type seenLoss struct {
	// missed is the latest position that the process had read and then missed. recorded equals it once the database knows.
	missed, recorded atomic.Int64
	retryAt          atomic.Pointer[time.Time]
	recording        atomic.Bool
}

// recordLossSoon makes a finding of a position that this process has missed. Every reading of the head calls it, so a
// failed attempt is repeated.
func (s *Store) recordLossSoon() {
	loss := &s.head.loss
	missed := loss.missed.Load()
	if at := loss.retryAt.Load(); missed == loss.recorded.Load() || at != nil && time.Now().Before(*at) {
		return
	}
	s.inBackground(&loss.recording, func(ctx context.Context) error {
		err := s.repairSequence(ctx) // the loss is named after the start of the new timeline
		if err == nil {
			err = losses.RecordSeen(ctx, pgsql.ReadCommitted(s.pool.Pool), s.cfg.Schema, s.epoch, missed)
		}
		if err == nil || pgsql.Is(err, pgsql.InsufficientPrivilege) { // a role that only reads will never succeed
			loss.recorded.Store(missed)
		} else {
			loss.retryAt.Store(new(time.Now().Add(lossRetry)))
		}
		return err
	}, "daybook: recording the finding about lost commits failed")
}
