package fair

import (
	"math"
	"time"

	"github.com/daybook-go/daybook/internal/ctxvalue/stage"
	"github.com/daybook-go/daybook/internal/worker/queue"
)

const (
	// abandonedPoll is how often a full limit checks whether an abandoned handler has returned.
	abandonedPoll = 10 * time.Millisecond
	// rememberTenant is how long a limit keeps a place free for other tenants after one has used it.
	rememberTenant = 10 * time.Minute
)

// limiter enforces one bus.Limit in the process that keeps it.
type limiter struct {
	*stage.Limit
	running  int
	byTenant map[string]int
	next     time.Time // no attempt starts earlier

	latest string    // the tenant that started the last attempt
	others time.Time // when another tenant last started one
	usedAt time.Time
}

// limiterOf returns the limiter of a lane, or nil.
func (b *Board[T]) limiterOf(lane *Lane[T]) *limiter {
	limit := b.cfg.Limit(lane.Type)
	if limit != nil && b.limiters[limit] == nil {
		b.limiters[limit] = &limiter{Limit: limit, byTenant: map[string]int{}}
	}
	return b.limiters[limit]
}

func (m *limiter) interval() time.Duration {
	if m.PerSecond == 0 {
		return 0
	}
	return time.Duration(min(float64(time.Second)/m.PerSecond, math.MaxInt64/2))
}

func (m *limiter) start(tenant string, now time.Time) {
	if tenant != m.latest {
		m.latest = tenant
		m.others = m.usedAt
	}
	m.usedAt = now
	m.next = now.Add(m.interval())
	m.count(tenant, 1)
}

func (m *limiter) count(tenant string, n int) {
	m.running += n
	if m.byTenant[tenant] += n; m.byTenant[tenant] == 0 {
		delete(m.byTenant, tenant)
	}
}

// rateDelay returns how long the limit of a lane admits no attempt in this process.
func (b *Board[T]) rateDelay(lane *Lane[T]) time.Duration {
	switch m := b.limiterOf(lane); {
	case m == nil:
		return 0
	case !b.cfg.Keeps(m.Limit):
		return Never
	default:
		return max(time.Until(m.next), 0)
	}
}

// placeDelay returns 0 if the limit of a line has a place for another attempt, and otherwise when to ask again.
//
// One tenant does not get all places if others use the limit, or if its own attempts fail. Its hanging calls would
// otherwise make the others wait for their timeout.
func (b *Board[T]) placeDelay(l *Line[T]) time.Duration {
	lane := l.Lane
	m := b.limiterOf(lane)
	if m == nil || m.Concurrency == 0 || l.Kind == queue.Check {
		return 0
	}
	places := m.Concurrency
	if own := m.byTenant[lane.Tenant]; lane.Tenant != "" && own > 0 && own == m.running {
		if lane.failing() || lane.Tenant != m.latest || time.Since(m.others) < rememberTenant {
			places--
		}
	}
	switch {
	case m.running >= places:
		return Never
	case m.running+b.cfg.Abandoned(m.Limit) >= m.Concurrency:
		return abandonedPoll
	}
	return 0
}
