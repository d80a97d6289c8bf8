package lease

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/registry"
	"github.com/daybook-go/daybook/internal/worker/report"
	"github.com/daybook-go/daybook/internal/worker/service"
)

// Member balances the segments of a consumer between processes. Each process keeps a row in the table members, renewed
// three times per lease, and computes the same assignment from those rows. A worker whose segment is reassigned
// finishes its batch and releases the lease. The assignment only decides which process tries to acquire a lease; the
// lease decides which may commit.
type Member struct {
	ref  registry.Ref
	cfg  Config
	name string

	mu         sync.Mutex
	names      []string  // the live members, sorted
	readAt     time.Time // when names was read
	err        error     // the error of the last refresh
	stopped    bool      // a worker has stopped, so this process has left
	stopReason string
	changed    backoff.Signal
	unowned    []Unowned

	withdrawReason string // set while the member leaves its segments to newer code
	rejoinAt       time.Time
}

// Unowned is a segment of a running consumer whose lease has expired.
type Unowned struct {
	Segment int
	// Since is when this process noticed it.
	Since time.Time
}

// Balance makes workers share their segments with other processes. There must be one worker for each segment of a
// consumer, all with the same configuration. Call it before [Run].
func Balance(workers ...*Worker) *Member {
	m := &Member{ref: workers[0].spec.Ref, cfg: workers[0].cfg}
	for _, w := range workers {
		w.member, w.name, w.log = m, workers[0].name, w.log.With("segment", w.spec.Segment)
	}
	return m
}

// reset names the member, and clears the state of the previous run.
func (m *Member) reset(name string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.name = name
	m.names, m.err, m.stopped, m.stopReason, m.unowned, m.readAt = nil, nil, false, "", nil, time.Time{}
}

// Lease returns the lease duration of the workers.
func (m *Member) Lease() time.Duration { return m.cfg.Lease }

// Unowned returns the segments that had no owner at the last refresh. It is safe for concurrent use.
func (m *Member) Unowned() []Unowned {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Clone(m.unowned)
}

// ownerOf assigns segments to the sorted members round-robin. Every process gets the same result, and the members'
// shares differ by at most one segment.
func ownerOf(segment int, sorted []string) string {
	if len(sorted) == 0 {
		return ""
	}
	return sorted[segment%len(sorted)]
}

// current reports whether the list of members is younger than a lease. The caller holds mu.
func (m *Member) current() bool { return !m.readAt.IsZero() && time.Since(m.readAt) < m.cfg.Lease }

// assigned reports whether a segment is assigned to this process. A stale list assigns nothing, so a process that was
// frozen refreshes it first. problem, if set, says why the process cannot get any segment. changed is closed by the
// next change.
func (m *Member) assigned(segment int) (mine bool, changed <-chan struct{}, problem error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	switch current := m.current(); {
	case m.stopped:
	case m.err != nil && !current:
		problem = m.err
	case m.withdrawReason != "" && len(m.names) == 0:
		problem = report.Mark(errors.New(m.withdrawReason), report.NewerCode, "")
	case current:
		mine = ownerOf(segment, m.names) == m.name
	}
	return mine, m.changed.After(m.changed.Generation()), problem
}

// reassigned reports whether this process must give up a segment. A failed refresh does not reassign it.
func (m *Member) reassigned(segment int) (moved bool, changed <-chan struct{}) {
	m.mu.Lock()
	defer m.mu.Unlock()
	owner := ownerOf(segment, m.names)
	return m.stopped || owner != "" && owner != m.name, m.changed.After(m.changed.Generation())
}

// awaitAssignment waits until the worker may try to acquire its lease. It reports false if ctx ends first.
func (w *Worker) awaitAssignment(ctx context.Context) bool {
	for w.member != nil && ctx.Err() == nil {
		mine, changed, problem := w.member.assigned(w.spec.Segment)
		if mine {
			break
		}
		if problem != nil {
			w.failToAcquire(problem)
		} else {
			w.SetState(Standby, "")
		}
		select {
		case <-ctx.Done():
		case <-changed:
		}
	}
	return ctx.Err() == nil
}

// awaitReassignment waits until the worker must give up its segment. It reports false if ctx ends first.
func (w *Worker) awaitReassignment(ctx context.Context) bool {
	if w.member == nil {
		<-ctx.Done()
		return false
	}
	for {
		moved, changed := w.member.reassigned(w.spec.Segment)
		if moved {
			return true
		}
		select {
		case <-ctx.Done():
			return false
		case <-changed:
		}
	}
}

// leaveMember is called when the worker has stopped. A process that cannot run one segment leaves all of them to others.
func (w *Worker) leaveMember() {
	if m := w.member; m != nil {
		m.mu.Lock()
		defer m.mu.Unlock()
		m.stopped, m.stopReason = true, w.Status().Reason
		m.changed.Broadcast()
	}
}

// siblingStopReason returns why another worker of the member has stopped, if Spec.StopWithSiblings is set.
func (w *Worker) siblingStopReason() string {
	if w.member == nil || !w.spec.StopWithSiblings {
		return ""
	}
	w.member.mu.Lock()
	defer w.member.mu.Unlock()
	return w.member.stopReason
}

// run sends heartbeats until ctx ends or a worker stops. It then deletes the member's row without waiting for the
// workers. It also refreshes the list between heartbeats, so that the segments of a departed process move soon.
func (m *Member) run(ctx context.Context, pool *service.Pool) {
	interval := m.cfg.Lease / 3
	var nextHeartbeat time.Time
	for ctx.Err() == nil {
		began := time.Now()
		delay, heartbeat := backoff.Jitter(min(m.cfg.Lease/4, time.Second)), !began.Before(nextHeartbeat)
		if err := m.refresh(ctx, pool, heartbeat, interval); err != nil {
			delay = min(interval/4, time.Second)
		} else if heartbeat {
			nextHeartbeat = began.Add(interval)
		}
		if m.sleep(ctx, min(delay, max(time.Until(nextHeartbeat), 0))) {
			break
		}
	}
	ctx, cancel := pool.Latency.WithTimeout(context.WithoutCancel(ctx), time.Second)
	defer cancel()
	_, _ = pgsql.ReadCommitted(pool.Leases).Exec(ctx, pgsql.Expand(leaveSQL, m.ref.Store), m.ref.Name, m.ref.Version, m.name) // on failure the row expires
}

// sleep waits for d. It returns true as soon as a worker has stopped.
func (m *Member) sleep(ctx context.Context, d time.Duration) (stopped bool) {
	for until := time.Now().Add(d); ; {
		m.mu.Lock()
		stopped, changed := m.stopped, m.changed.After(m.changed.Generation())
		m.mu.Unlock()
		if stopped || !backoff.SleepOrWake(ctx, time.Until(until), changed) || !time.Now().Before(until) {
			return stopped
		}
	}
}

// refresh renews the member's row if heartbeat is set, and reads the live members and the unowned segments.
func (m *Member) refresh(ctx context.Context, pool *service.Pool, heartbeat bool, timeout time.Duration) error {
	var (
		names   []string
		unowned []int
		readAt  time.Time
	)
	err := pool.Latency.WithConn(ctx, pool.Leases, timeout, func(ctx context.Context, db pgsql.Conn) (err error) {
		readAt = time.Now()
		if absent, rejoining := m.presence(); absent {
			_, err = pgsql.ReadCommitted(db).Exec(ctx, pgsql.Expand(leaveSQL, m.ref.Store), m.ref.Name, m.ref.Version, m.name)
		} else if heartbeat || rejoining {
			_, err = pgsql.ReadCommitted(db).Exec(ctx, pgsql.Expand(heartbeatSQL, m.ref.Store), m.ref.Name, m.ref.Version, m.name, m.cfg.Lease.Seconds())
		}
		if err != nil {
			return err
		}
		return db.QueryRow(ctx, pgsql.Expand(membersSQL, m.ref.Store), m.ref.Name, m.ref.Version, m.name).Scan(&names, &unowned)
	})
	m.mu.Lock()
	defer m.mu.Unlock()
	failedBefore, stale := m.err != nil, !m.current()
	if err != nil {
		m.err = fmt.Errorf("consumer: list the processes that run %s: %w", m.ref, err)
		if !failedBefore || stale {
			m.changed.Broadcast()
		}
		return m.err
	}
	m.err, m.readAt = nil, readAt
	m.setUnowned(unowned, readAt)
	if failedBefore || stale || !slices.Equal(m.names, names) {
		m.names = names
		m.changed.Broadcast()
	}
	return nil
}

// setUnowned replaces the unowned segments, and keeps the times of those that were already known. The caller holds mu.
func (m *Member) setUnowned(segments []int, now time.Time) {
	var unowned []Unowned
	for _, segment := range segments {
		since := now
		if i := slices.IndexFunc(m.unowned, func(u Unowned) bool { return u.Segment == segment }); i >= 0 {
			since = m.unowned[i].Since
		}
		unowned = append(unowned, Unowned{segment, since})
	}
	m.unowned = unowned
}

const (
	// heartbeatSQL also deletes expired members. An expiry beyond the longest possible lease means that the clock was
	// set back, so it counts as expired too.
	heartbeatSQL = `
WITH gone AS (
  DELETE FROM {schema}.members d USING (
    SELECT m.owner FROM {schema}.members m
     WHERE m.consumer = $1 AND m.version = $2 AND m.owner <> $3
       AND (m.expires_at < clock_timestamp() OR m.expires_at > clock_timestamp() + interval '25 hours')
     ORDER BY m.owner FOR UPDATE SKIP LOCKED) g
   WHERE d.consumer = $1 AND d.version = $2 AND d.owner = g.owner)
INSERT INTO {schema}.members (consumer, version, owner, expires_at) VALUES ($1, $2, $3, clock_timestamp() + make_interval(secs => $4))
ON CONFLICT (consumer, version, owner) DO UPDATE SET expires_at = excluded.expires_at`

	leaveSQL = `DELETE FROM {schema}.members WHERE consumer = $1 AND version = $2 AND owner = $3`
)

var membersSQL = `
SELECT ARRAY(SELECT m.owner FROM {schema}.members m
              WHERE m.consumer = $1 AND m.version = $2 AND m.expires_at BETWEEN clock_timestamp() AND clock_timestamp() + interval '25 hours'
                AND NOT ` + registry.AbandonedSQL("m.consumer", "m.version", "m.owner", "$3::text") + `
              ORDER BY m.owner),
       ` + registry.UnownedSQL
