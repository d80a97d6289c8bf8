package retry

import (
	"cmp"
	"sync"
	"time"
)

const (
	defaultShare = 0.2
	defaultFloor = 10

	window      = 10 * time.Second
	buckets     = 40
	bucketWidth = window / buckets
	// maxCount caps a bucket, so that sums of buckets cannot overflow.
	maxCount = int64(1) << 40
)

// Budget limits a handler's retries to a share of its first attempts in a sliding window of 10 s, so that failing
// messages cannot crowd out healthy ones. The workers of a handler share one Budget per process. Without tenants,
// it uses constant memory. The zero value is ready to use.
//
// A clock that jumps back stalls the window for at most a second. A clock that jumps ahead empties it.
type Budget struct {
	// Share is the number of retries allowed per first attempt, over 10 s. It bounds the extra load of a handler that
	// always fails. It may exceed 1. Default 0.2.
	Share float64
	// Floor is the number of retries per second that is always allowed, averaged over 10 s. It lets a consumer retry
	// when no new messages arrive. Default 10.
	Floor int

	mu    sync.Mutex
	clock monotonicClock
	// first and retries are ring buffers whose current bucket is newest. Retries are summed over one extra bucket, so
	// they cover at least 10 s and first attempts at most 10 s.
	newest      int64
	first       [buckets + 1]int64
	retries     [buckets + 1]int64
	nextRetryAt time.Duration // the earliest time to assign to the next postponed retry
	shares      tenantShares
}

// RecordFirstAttempts counts n first attempts. An attempt that is repeated after an outage counts as a first attempt.
func (b *Budget) RecordFirstAttempts(now time.Time, n int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.advance(now)
	if i := b.newest % (buckets + 1); n > 0 {
		b.first[i] = min(b.first[i]+min(int64(n), maxCount), maxCount)
	}
}

// AllowRetry reports whether a retry may run now, and counts it if so. Otherwise the caller postpones the retry, which
// uses no attempt, and asks again after wait, which is positive and at most 10 s. Waits are staggered at the rate that
// the budget allows, but postponed retries have no order.
func (b *Budget) AllowRetry(now time.Time) (ok bool, wait time.Duration) {
	return b.AllowTenantRetry(now, "")
}

// AllowTenantRetry is [Budget.AllowRetry] for a message of a tenant. If others have used up the budget, the tenant still
// gets an equal share of it, until the retries of all are twice the budget.
func (b *Budget) AllowTenantRetry(now time.Time, tenant string) (ok bool, wait time.Duration) {
	b.mu.Lock()
	defer b.mu.Unlock()
	t := b.advance(now)
	var first, retries int64
	for i := range int64(buckets + 1) {
		retries += b.retries[i]
		if i != (b.newest+1)%(buckets+1) { // skip the oldest bucket
			first += b.first[i]
		}
	}
	allowed := b.allowed(first)
	if retries < allowed || retries < overdraft*allowed && b.shares.isOwed(tenant, allowed) {
		b.retries[b.newest%(buckets+1)]++
		b.shares.add(b.newest%(buckets+1), tenant)
		return true, 0
	}
	pace := window / time.Duration(allowed)
	at := max(t+b.timeUntilRoom(t, first, retries), b.nextRetryAt)
	if at-t > window {
		return false, window
	}
	b.nextRetryAt = at + max(pace, 1)
	return false, at - t
}

// timeUntilRoom returns how long after t another retry will be allowed, if no more attempts are counted.
func (b *Budget) timeUntilRoom(t time.Duration, first, retries int64) time.Duration {
	for k := int64(1); ; k++ { // ends at the latest when all buckets have expired
		retries -= b.retries[(b.newest+k)%(buckets+1)]
		if k < buckets+1 {
			first -= b.first[(b.newest+k+1)%(buckets+1)]
		}
		if retries < b.allowed(first) || k == buckets+1 {
			return time.Duration(b.newest+k)*bucketWidth - t
		}
	}
}

// allowed returns the number of retries allowed for a number of first attempts.
func (b *Budget) allowed(first int64) int64 {
	floor := min(int64(cmp.Or(b.Floor, defaultFloor)), maxCount) * int64(window/time.Second)
	return max(floor, int64(min(cmp.Or(b.Share, defaultShare)*float64(first), float64(maxCount*buckets))))
}

// advance clears the buckets that have expired, and returns now as a monotonic time.
func (b *Budget) advance(now time.Time) time.Duration {
	t := b.clock.elapsed(now)
	bucket := int64(t / bucketWidth)
	for range min(bucket-b.newest, buckets+1) {
		b.newest++
		b.first[b.newest%(buckets+1)], b.retries[b.newest%(buckets+1)] = 0, 0
		b.shares.expire(b.newest % (buckets + 1))
	}
	b.newest = bucket
	return t
}

// maxReorder is how far apart timestamps can be when goroutines deliver them out of order. A larger step back means
// that the clock was reset.
const maxReorder = time.Second

// monotonicClock converts timestamps into an elapsed time that never decreases. The zero value is ready to use.
type monotonicClock struct {
	origin  time.Time
	last    time.Duration
	shift   time.Duration
	started bool
}

// elapsed returns the time since its first call. If the clock is set back, it continues from the last value.
func (s *monotonicClock) elapsed(now time.Time) time.Duration {
	if !s.started {
		s.started, s.origin = true, now
	}
	t := now.Sub(s.origin) + s.shift
	if back := s.last - t; back > 0 {
		if back > maxReorder {
			s.shift += back
		}
		return s.last
	}
	s.last = t
	return t
}
