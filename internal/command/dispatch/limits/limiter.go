package limits

import (
	"maps"
	"math"
	"time"

	"github.com/daybook-go/daybook/internal/base/ctxvalue/stage"
)

// Never is the wait for something that only an event can change.
const Never = time.Duration(math.MaxInt64)

const (
	// abandonedPoll is how often a full limit checks whether an abandoned handler has returned.
	abandonedPoll = 10 * time.Millisecond
	// rememberTenant is how long a limit remembers that a tenant has used it.
	rememberTenant = 10 * time.Minute
	// recentAnswer is how long a tenant's answered attempt shows that its other ones are not hanging.
	recentAnswer = time.Second
	// After a failed attempt, a tenant leaves the last place to others for up to giveWay times the attempt's duration.
	// It takes the place earlier if they have not needed it for that duration, or for maxQuiet.
	giveWay  = 8
	maxQuiet = 2 * time.Second
)

// limiter counts the attempts under one limit in this process.
type limiter struct {
	stage.Limit
	types     func() []string
	seats     []*Seat
	directory *lease // nil unless shards share the limit

	running int
	next    time.Time // no attempt starts earlier
	turn    int64     // counts the starts
	tenants map[string]usage

	latest     string    // the tenant that started the last attempt
	latestAt   time.Time // when it did
	otherAt    time.Time // when another tenant last started one
	answeredAt time.Time // when an attempt last ended with a success or a refusal
	prunedAt   time.Time
}

// usage is what a limiter knows about a tenant.
type usage struct {
	running int
	turn    int64 // of its latest start
	// Of the attempt that ended last:
	endedAt  time.Time
	took     time.Duration
	answered bool
}

func newLimiter(limit *stage.Limit, types func() []string) *limiter {
	return &limiter{Limit: *limit, types: types, tenants: map[string]usage{}}
}

func (m *limiter) interval() time.Duration {
	if m.PerSecond == 0 {
		return 0
	}
	return time.Duration(min(float64(time.Second)/m.PerSecond, math.MaxInt64/2))
}

// delayStart lets no attempt start for a time.
func (m *limiter) delayStart(wait time.Duration) {
	if at := time.Now().Add(wait); at.After(m.next) {
		m.next = at
	}
}

func (m *limiter) start(tenant string, now time.Time) {
	if tenant != m.latest {
		m.latest = tenant
		m.otherAt = m.latestAt
	}
	m.latestAt = now
	m.next = now.Add(m.interval())
	m.running++
	m.turn++
	u := m.tenants[tenant]
	u.running++
	u.turn = m.turn
	m.tenants[tenant] = u
}

func (m *limiter) finish(tenant string, took time.Duration, answered bool, now time.Time) {
	m.running--
	u := m.tenants[tenant]
	m.tenants[tenant] = usage{running: u.running - 1, turn: u.turn, endedAt: now, took: took, answered: answered}
	if answered {
		m.answeredAt = now
	}
	if now.Sub(m.prunedAt) > rememberTenant {
		m.prunedAt = now
		maps.DeleteFunc(m.tenants, func(_ string, u usage) bool { return u.running == 0 && now.Sub(u.endedAt) > rememberTenant })
	}
}

// Extra counts attempts that occupy places, or will, in addition to the running ones.
type Extra struct {
	All      int
	ByTenant map[string]int
}

// Add counts an attempt.
func (e *Extra) Add(tenant string) {
	if e.ByTenant == nil {
		e.ByTenant = map[string]int{}
	}
	e.All++
	e.ByTenant[tenant]++
}

func (m *limiter) abandoned() (all Extra) {
	for _, s := range m.seats {
		for _, tenant := range s.member.cfg.Abandoned(s.limit) {
			all.Add(tenant)
		}
	}
	return all
}

// placeDelay returns 0 if a tenant may take a place, and otherwise when to ask again.
func (m *limiter) placeDelay(tenant string, planned, abandoned Extra, now time.Time) (wait time.Duration) {
	used := m.running + planned.All + abandoned.All
	switch {
	case m.Concurrency == 0:
	case used >= m.Concurrency:
		wait = Never
	case used == m.Concurrency-1 && tenant != "":
		wait = m.lastPlaceDelay(tenant, m.tenants[tenant].running+planned.ByTenant[tenant]+abandoned.ByTenant[tenant], used, now)
	}
	if abandoned.All > 0 {
		return min(wait, abandonedPoll)
	}
	return wait
}

// lastPlaceDelay is placeDelay for the last free place, of which the tenant has own already. No call is stopped to make
// room, so a tenant whose calls may hang must not get that place while another may need it.
func (m *limiter) lastPlaceDelay(tenant string, own, used int, now time.Time) time.Duration {
	u := m.tenants[tenant]
	if own > 0 {
		otherAt := m.otherAt
		if tenant != m.latest {
			otherAt = m.latestAt
		}
		alone := now.Sub(otherAt) > rememberTenant
		if u.answered && (alone || own < used && now.Sub(u.endedAt) < recentAnswer) {
			return 0
		}
		return Never
	}
	if u.answered || u.endedAt.IsZero() {
		return 0
	}
	wait := u.endedAt.Add(giveWay * u.took).Sub(now)
	if used == 0 { // a saga sends its next call only after the answer to the last
		wait = min(wait, m.answeredAt.Add(min(u.took, maxQuiet)).Sub(now))
	}
	return max(wait, 0)
}

// precedes reports whether the tenant x gets a place before y, of which some more attempts are planned.
func (m *limiter) precedes(x, y string, planned int) bool {
	first, second := m.tenants[x], m.tenants[y]
	if first.running != second.running+planned {
		return first.running < second.running+planned
	}
	return planned > 0 || first.turn < second.turn
}
