// Package limits enforces each bus.Limit for all processes and shards together.
//
// One process at a time, the keeper, runs the commands under a limit, and counts them in memory. It holds a lease on the
// rows of the limit's types in the table command_types. A process takes the lease when it has a command to start, and
// gives it up when it has none left. Another process asks for it only if the keeper neglects commands that it could run.
//
// The dispatchers of one daybook.Shards form a [Group], which counts for all of them. Their keeper holds the rows in
// the directory, and then those in each shard whose commands it runs. While the directory is unreachable the latter
// suffice, and the limit holds per shard.
//
// All times are real, so a stopped clock freezes no limit. All types are safe for concurrent use.
package limits

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/base/ctxvalue/stage"
	"github.com/daybook-go/daybook/internal/base/finding"
	"github.com/daybook-go/daybook/internal/command/dispatch/queue"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// Routes is the part of a bus that tells the limits of its types.
type Routes interface {
	Types() []string
	RouteInfo(commandType string) stage.Info
}

// Group is the dispatchers of a process that share their limits. Its fields must not change after the first use.
type Group struct {
	// Shards has the bus of each shard by name.
	Shards map[string]Routes
	// Directory returns the name of the shard on which all processes agree, and connections to it.
	Directory func() (shard string, db *pgxpool.Pool)

	mu       sync.Mutex // guards the state of all members, limiters, seats and leases
	id       uuid.UUID
	members  []*Member
	limiters map[*stage.Limit]*limiter // those that the shards share
}

// Host is what an App tells its dispatcher.
type Host struct {
	// Group is nil unless the App is a shard.
	Group *Group
	Shard string
	// Report logs a finding.
	Report func(finding.Finding)
}

type hostKey struct{}

// WithHost returns a context for the Run method of a dispatcher.
func WithHost(ctx context.Context, h Host) context.Context {
	return context.WithValue(ctx, hostKey{}, h)
}

// Config describes a dispatcher. Its functions must not block, or call a method of this package.
type Config struct {
	Routes Routes
	Table  queue.Table
	// DB has the connections for leases.
	DB      *pgxpool.Pool
	Latency *pgsql.Latency
	Lease   time.Duration
	Logger  *slog.Logger
	// Wake tells the dispatcher that a limit may admit a command now.
	Wake func()
	// Abandoned returns the tenant of each handler under a limit that has lost its worker, but still runs.
	Abandoned func(*stage.Limit) []string
}

// Member is a running dispatcher.
type Member struct {
	cfg   Config
	host  Host
	group *Group

	seats         map[*stage.Limit]*Seat
	leading, left bool
}

// Join adds a dispatcher to the group of ctx, or to one of its own. Call [Member.Leave] when its workers have stopped.
func Join(ctx context.Context, cfg Config) *Member {
	host, _ := ctx.Value(hostKey{}).(Host)
	if host.Report == nil {
		host.Report = func(f finding.Finding) { finding.Log(cfg.Logger, f) }
	}
	g := host.Group
	if g == nil {
		g = &Group{}
	}
	m := &Member{cfg: cfg, host: host, group: g, seats: map[*stage.Limit]*Seat{}}
	g.mu.Lock()
	if len(g.members) == 0 {
		g.id = uuid.New()
		g.limiters = map[*stage.Limit]*limiter{}
	}
	g.members = append(g.members, m)
	g.mu.Unlock()
	m.register()
	return m
}

// Identity returns the name under which the dispatcher keeps limits. It must claim commands under the same name.
func (m *Member) Identity() queue.Claimant { return queue.Claimant{ID: m.group.id, Lease: m.cfg.Lease} }

// Seat returns the dispatcher's access to the limit of a type, or nil if the type has none.
func (m *Member) Seat(commandType string) *Seat {
	limit := m.cfg.Routes.RouteInfo(commandType).Limit
	if limit == nil {
		return nil
	}
	m.group.mu.Lock()
	defer m.group.mu.Unlock()
	if m.seats[limit] == nil {
		m.seats[limit] = m.newSeat(limit)
	}
	return m.seats[limit]
}

func (m *Member) newSeat(limit *stage.Limit) *Seat {
	g := m.group
	s := &Seat{member: m, limit: limit, waiting: map[queue.Lane]struct{}{}}
	linked, types := g.link(limit)
	if len(g.Shards) < 2 || !areEqual(linked) {
		s.limiter = newLimiter(limit, func() []string { return typesUnder(m.cfg.Routes, limit) })
		s.own = newLease(s.limiter, m, m.cfg.DB)
		s.home = s.own
	} else {
		directory, db := g.Directory()
		if g.limiters[limit] == nil {
			shared := newLimiter(limit, func() []string { return types })
			shared.directory = newLease(shared, m, db)
			for _, each := range linked {
				g.limiters[each] = shared
			}
		}
		s.limiter = g.limiters[limit]
		s.home = s.limiter.directory
		s.own = s.home
		if m.host.Shard != directory {
			s.own = newLease(s.limiter, m, m.cfg.DB)
		}
	}
	s.limiter.seats = append(s.limiter.seats, s)
	return s
}

func typesUnder(routes Routes, limit *stage.Limit) []string {
	return slices.DeleteFunc(routes.Types(), func(name string) bool { return routes.RouteInfo(name).Limit != limit })
}

// link returns the limits that stand for limit on any shard, and their types. Each shard may have created its own value,
// so two limits are linked if they have a type in common.
func (g *Group) link(limit *stage.Limit) (linked []*stage.Limit, types []string) {
	linked = []*stage.Limit{limit}
	names := map[string]bool{}
	for i := 0; i < len(linked); i++ {
		for _, routes := range g.Shards {
			for _, name := range typesUnder(routes, linked[i]) {
				names[name] = true
			}
		}
		for _, routes := range g.Shards {
			for name := range names {
				if other := routes.RouteInfo(name).Limit; other != nil && !slices.Contains(linked, other) {
					linked = append(linked, other)
				}
			}
		}
	}
	return linked, slices.Sorted(maps.Keys(names))
}

func areEqual(limits []*stage.Limit) bool {
	return !slices.ContainsFunc(limits, func(l *stage.Limit) bool { return *l != *limits[0] })
}

// SetLeading records whether the dispatcher is the one that reads the new commands of its store.
func (m *Member) SetLeading(leading bool) {
	m.group.mu.Lock()
	defer m.group.mu.Unlock()
	m.leading = leading
}

// leadsAll reports whether all new commands arrive in this process.
func (g *Group) leadsAll() bool {
	return len(g.members) >= len(g.Shards) && !slices.ContainsFunc(g.members, func(m *Member) bool { return !m.leading })
}

// Describe stores the bounds of the types, for operators.
func (m *Member) Describe(ctx context.Context, types []string) error {
	bounds := map[string]stage.Limit{}
	for _, name := range types {
		bounds[name] = stage.Limit{}
		if limit := m.cfg.Routes.RouteInfo(name).Limit; limit != nil {
			bounds[name] = *limit
		}
	}
	return m.change(ctx, m.cfg.DB, func(b *pgx.Batch) { m.cfg.Table.Describe(b, bounds) })
}

// statementTimeout is how long a store may take to answer.
const statementTimeout = 3 * time.Second

// change runs statements that change limits, in one round trip.
func (m *Member) change(ctx context.Context, db *pgxpool.Pool, add func(*pgx.Batch)) error {
	return m.transact(ctx, db, func(b *pgx.Batch) {
		m.cfg.Table.LockLimits(b)
		add(b)
	})
}

func (m *Member) transact(ctx context.Context, db *pgxpool.Pool, add func(*pgx.Batch)) error {
	ctx, cancel := m.cfg.Latency.WithTimeout(ctx, statementTimeout)
	defer cancel()
	b := &pgx.Batch{}
	b.Queue("BEGIN ISOLATION LEVEL READ COMMITTED READ WRITE")
	add(b)
	b.Queue("COMMIT")
	return db.SendBatch(ctx, b).Close()
}

// Leave gives up the leases that no other member needs, until ctx ends. A lease is left to expire if an abandoned handler
// still runs under it.
func (m *Member) Leave(ctx context.Context) {
	m.unregister()
	var stops []func(context.Context)
	m.group.mu.Lock()
	m.left = true
	m.leading = false
	for _, s := range m.seats {
		clear(s.waiting)
		for _, l := range []*lease{s.own, s.home} {
			if l.stop != nil && l.isClosed() {
				l.notify()
				stops = append(stops, l.stop)
			}
		}
	}
	m.group.mu.Unlock()
	for _, stop := range stops {
		stop(ctx)
	}
}
