package timers

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/daybook-go/daybook/internal/backoff"
)

const (
	// minClaimInterval is the minimum time between claims that [Runner.Wake] triggers.
	minClaimInterval = 10 * time.Millisecond
	// If a full scan takes longer than slowClaim, most claims read only the timers that became visible within
	// recentWindow. Full scans then take at most 1/fullScanRatio of the time.
	slowClaim     = 50 * time.Millisecond
	fullScanRatio = 20
	recentWindow  = 10 * time.Second
)

// claimLoop claims due timers while the runner has room. After a full batch it continues at once; otherwise it waits
// for the next poll or wake-up.
func (r *Runner) claimLoop(ctx context.Context, s *session) {
	var start scanStart
	var lastFullScan time.Time
	var fullScanTook time.Duration
	var delay backoff.Exponential
	for ctx.Err() == nil {
		limit := r.claimLimit()
		if limit == 0 {
			select {
			case <-ctx.Done():
			case <-r.hasRoom:
			}
			continue
		}
		began := time.Now()
		if start == (scanStart{}) || began.Sub(lastFullScan) >= max(r.cfg.Poll, fullScanRatio*fullScanTook) {
			start, lastFullScan = scanStart{}, began // also finds timers that were added to the skipped range
		}
		list, err := r.claim(s, limit, start)
		if err != nil {
			r.recordDBError(s, err)
			start = scanStart{}
			delay.Sleep(ctx)
			continue
		}
		delay.Reset()
		if lastFullScan == began {
			fullScanTook = time.Since(began)
		}
		if start = (scanStart{}); len(list) == limit {
			start.after = &list[len(list)-1]
			continue
		}
		if fullScanTook > slowClaim {
			recent := recentWindow + r.cfg.Poll
			start.within = &recent
		}
		wait := r.cfg.Poll - r.cfg.Poll/10 + rand.N(r.cfg.Poll/10+1)
		backoff.SleepOrWake(ctx, wait-time.Since(began), r.wakeClaim)
		backoff.Sleep(ctx, min(minClaimInterval, wait)-time.Since(began))
	}
}

// claimLimit returns how many timers to claim. It returns 0 until there is room for half a batch, because a small claim
// costs as much as a large one.
func (r *Runner) claimLimit() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	free := min(2*r.cfg.Batch-r.tracked, r.cfg.Batch)
	if 2*free < r.cfg.Batch {
		return 0
	}
	return free
}

func (r *Runner) claim(s *session, limit int, start scanStart) ([]Timer, error) {
	ctx, cancel := s.latency.WithTimeout(s.workCtx, r.cfg.Lease)
	defer cancel()
	sent := r.now()
	list, err := claim(ctx, s.claims, ClaimRequest{
		Schema: r.cfg.Schema, Queue: r.cfg.Queue, Owner: r.cfg.Owner, Now: r.sqlNow(), Ahead: r.cfg.Ahead, Limit: limit, Lease: r.cfg.Lease,
	}, start)
	if err != nil {
		return nil, err
	}
	if len(list) > 0 {
		r.cfg.Probe(ProbeClaimed)
	}
	r.track(list, sent)
	return list, nil
}
