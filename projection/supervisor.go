package projection

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/app/instrument"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/projection/mirror"
	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/projection/viewcheck"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/consumer"
	"github.com/daybook-go/daybook/internal/worker/lease"
	"github.com/daybook-go/daybook/internal/worker/logscan"
	"github.com/daybook-go/daybook/internal/worker/registry"
	"github.com/daybook-go/daybook/internal/worker/service"
)

// The supervisor polls at fastPoll after a change, and slows down to idlePoll.
const fastPoll, idlePoll = 50 * time.Millisecond, time.Second

// supervisor keeps the workers of one [runner.Run] in line with the stored builds, and starts switches and checks.
type supervisor struct {
	*runner
	conns     *service.Pool
	tenants   bool // the store has tenants
	tasks     service.Tasks
	switchers map[string]*versions.Switcher
	senders   []*mirror.Sender
	scan      *logscan.Scan // nil unless the source can be scanned
	changed   chan struct{}
	running   sync.WaitGroup

	mu     sync.Mutex
	builds []versions.Build // as of the last poll
	groups map[registry.Ref]*workerGroup
	hung   []string // projections whose handlers ignored the shutdown
}

// workerGroup holds one worker for each segment of a build.
type workerGroup struct {
	build   versions.Build
	workers []*consumer.Worker
	stop    context.CancelFunc
	done    chan struct{}
}

type buildStatus struct {
	versions.Build
	Workers []lease.Status
}

// snapshot returns all builds of the runner's projections as of the last poll.
func (r *runner) snapshot() (all []buildStatus) {
	s := r.supervisor.Load()
	if s == nil {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, b := range s.builds {
		status := buildStatus{Build: b}
		if g := s.groups[b.Ref]; g != nil {
			for _, w := range g.workers {
				status.Workers = append(status.Workers, w.Status())
			}
		}
		all = append(all, status)
	}
	return all
}

// supervise runs until ctx ends. builds is the result of the first poll.
func (r *runner) supervise(ctx context.Context, conns *service.Pool, builds []versions.Build, tenants bool) error {
	s := &supervisor{
		runner: r, conns: conns, tenants: tenants, changed: make(chan struct{}, 1),
		tasks: service.Tasks{Logger: r.cfg.Logger, Reporter: conns.Reporter(r.refs()[0].Store)},
		scan:  r.newScan(), switchers: map[string]*versions.Switcher{}, groups: map[registry.Ref]*workerGroup{},
	}
	s.update(ctx, builds)
	s.startMirrors(ctx)
	r.supervisor.Store(s)
	for delay := fastPoll; backoff.Sleep(ctx, fastPoll); {
		select {
		case <-ctx.Done():
		case <-s.changed:
			delay = fastPoll
		case <-time.After(delay - fastPoll):
			delay = min(2*delay, idlePoll)
		}
		// Poll on the connection that renews leases, so that a process on standby needs only that one connection.
		err := conns.Latency.WithConn(ctx, conns.Leases, 2*idlePoll, func(ctx context.Context, db pgsql.Conn) (err error) {
			builds, err = versions.Poll(ctx, db, r.cfg.LeaseOrDefault(), r.refs())
			return err
		})
		if !s.tasks.Failed(ctx, "projection: polling", err) {
			s.update(ctx, builds)
		}
	}
	s.tasks.Wait(conns.Latency.Extend(time.Second)) // limited, because a verification may be stuck in a user's fold
	if s.running.Wait(); len(s.hung) > 0 {
		slices.Sort(s.hung)
		return &ShutdownError{Consumers: slices.Compact(s.hung)}
	}
	return nil
}

func (s *supervisor) pollSoon() {
	backoff.Wake(s.changed)
}

// named returns the builds of one projection as of the last poll.
func (s *supervisor) named(name string) []versions.Build {
	s.mu.Lock()
	defer s.mu.Unlock()
	return versions.Named(s.builds, name)
}

// update acts on the result of a poll without blocking.
func (s *supervisor) update(ctx context.Context, builds []versions.Build) {
	s.mu.Lock()
	defer s.mu.Unlock()
	previous := s.groups
	s.builds, s.groups = builds, map[registry.Ref]*workerGroup{}
	stepped := map[string]bool{}
	for _, b := range builds {
		d := s.definitionOf(b)
		if d == nil {
			continue
		}
		siblings := versions.Named(builds, b.Name)
		if g := previous[b.Ref]; g != nil && g.build.SameWorkers(b) {
			s.groups[b.Ref] = g
			delete(previous, b.Ref)
		} else if b.Runnable() {
			s.groups[b.Ref] = s.start(ctx, b, s.spec(d, b, siblings), g)
		}
		s.maintain(ctx, d, b, siblings)
		if !stepped[b.Name] && (len(siblings) > 1 || !b.Complete) {
			stepped[b.Name] = true
			s.step(ctx, b.Name, siblings)
		}
	}
	for _, g := range previous {
		g.stop()
	}
	s.forget(ctx, builds)
	s.rebuildScopes(ctx, builds)
}

// rebuildScopes starts a task that runs the requested rebuilds of streams and tenants, one at a time.
func (s *supervisor) rebuildScopes(ctx context.Context, builds []versions.Build) {
	builds = slices.DeleteFunc(slices.Clone(builds), func(b versions.Build) bool { return !b.HasCheck || s.definitionOf(b) == nil })
	if len(builds) == 0 {
		return
	}
	s.tasks.Go(ctx, "projection: rebuilding a scope", func() (err error) {
		for _, b := range builds {
			err = errors.Join(err, s.runCheck(ctx, b, viewcheck.Worker.ServeRebuild))
		}
		return err
	})
}

// maintain starts the background tasks that b needs: a merge of segments, a build step or a verification.
func (s *supervisor) maintain(ctx context.Context, d *definition, b versions.Build, siblings []versions.Build) {
	switch {
	case versions.MustMerge(b):
		s.tasks.Go(ctx, "projection: merging the segments of "+b.String(), func() error {
			defer s.pollSoon()
			s.cfg.Logger.Warn("projection "+versions.SegmentNote(b), "consumer", b.Name, "version", b.Number())
			return versions.MergeSegments(ctx, s.conns.Work, b.Ref)
		})
	case !b.Prepared || b.IsInline() && versions.InlineHasWork(siblings, b):
		s.tasks.Go(ctx, "projection: building "+b.String(), func() error {
			if b.IsInline() {
				defer s.pollSoon()
			}
			return d.maintain(ctx, s.conns.Work, b)
		})
	}
	if b.HasCheck {
		s.tasks.Go(ctx, "projection: verifying", func() error { return s.runCheck(ctx, b, viewcheck.Worker.Serve) })
	}
}

// step starts a task that advances a projection's pending switch.
func (s *supervisor) step(ctx context.Context, name string, builds []versions.Build) {
	switcher := s.switchers[name]
	if switcher == nil {
		switcher = &versions.Switcher{Lease: s.cfg.LeaseOrDefault(), Drain: s.drain, Latency: s.conns.Latency, Logger: s.cfg.Logger}
		s.switchers[name] = switcher
	}
	s.tasks.Go(ctx, "projection: switching "+name, func() error {
		soon, err := switcher.Step(ctx, s.conns.Work, builds)
		if soon {
			s.pollSoon()
		}
		return cmp.Or(err, switcher.HeldUp())
	})
}

// rebuildBatch is the default batch size of an inactive view. Larger batches save queries, and no reader waits for an
// inactive view.
const rebuildBatch = 2000

// start runs workers for b as soon as the group that they replace, if any, has released its leases.
func (s *supervisor) start(run context.Context, b versions.Build, spec consumer.Spec, replaced *workerGroup) *workerGroup {
	ctx, stop := context.WithCancel(run)
	cfg := s.cfg
	if spec.Rebuild.Inactive && spec.Rebuild.Bulk != nil && cfg.BatchSize == 0 {
		cfg.BatchSize = rebuildBatch
	}
	if spec.Ordered && !spec.ByTenant {
		cfg.OnFailure = Stop
	}
	g := &workerGroup{b, consumer.NewSegments(spec, s.source, cfg), stop, make(chan struct{})}
	s.pollSoon()
	s.running.Go(func() {
		defer close(g.done)
		if replaced != nil {
			<-replaced.done
		}
		if late, ok := errors.AsType[*ShutdownError](consumer.Run(ctx, s.conns, g.workers...)); ok && run.Err() != nil {
			s.mu.Lock()
			defer s.mu.Unlock()
			s.hung = append(s.hung, late.Consumers...)
		}
	})
	return g
}

// newScan returns the scan that the builds share, or nil unless they read a store's whole log. A source of the user's own may
// answer each reader differently.
func (r *runner) newScan() *logscan.Scan {
	source := r.source
	if topic, ok := source.(consumer.CatchUpSource); ok {
		source = topic.CatchesUpFrom()
	}
	log, ok := source.(logscan.Source)
	if !ok || !carriesLog(r.source) {
		return nil
	}
	return &logscan.Scan{Source: log, Batch: cmp.Or(r.cfg.BatchSize, rebuildBatch)}
}

// spec returns the specification of the workers for b.
func (s *supervisor) spec(d *definition, b versions.Build, siblings []versions.Build) consumer.Spec {
	latest := func() versions.Build {
		now, _ := versions.Find(s.named(b.Name), b.Version)
		return now
	}
	login := s.conns.Background.Config().ConnConfig
	spec := consumer.Spec{
		Ref: consumer.Ref(b.Ref), Segments: b.Segments, Filter: eventstore.Filter{Types: d.types}, Ordered: d.ordered, ByTenant: d.ordered && s.tenants,
		Applier: d.bind(b, s.conns.Background), Rebuild: consumer.Rebuild{Inactive: b.Role != versions.Active}, OwnerSuffix: b.OwnerSuffix(d.types),
		Replays: true, LazyStandbyReason: true, Destination: instrument.Destination{Name: d.ref.Name, ChildOnly: true},
		Grants:   b.GrantSQL(cmp.Or(login.RuntimeParams["role"], login.User)),
		Diagnose: func(ctx context.Context, err error) error { return b.Diagnose(ctx, s.conns.Background, err) },
		StandbyReason: func(ctx context.Context, db pgsql.Conn) (string, error) {
			if current, err := versions.IsCurrent(ctx, db, b); current || err != nil {
				return "", err
			}
			s.pollSoon()
			return "the version has changed; its workers restart", nil
		},
	}
	spec.FromLog = d.fromLog
	spec.WholeAppends, spec.HasTenants = true, s.tenants
	if d.eventTable() != nil { // it also lists the events of unknown types
		spec.Filter.Types = nil
	}
	if s.tenants && d.eventTable() == nil && (d.table == nil || !d.table.Global) {
		spec.SeparatesTenants = func() bool { return true }
		spec.Rebuild.Incomplete = func() bool { return !latest().Complete }
	}
	inBulk := func() bool { return b.Role != versions.Active || s.cfg.BatchSize == 0 && !latest().Complete } // the rows have no readers yet
	if d.bulk != nil {
		spec.Rebuild.Bulk = func() consumer.Bulk {
			if inBulk() {
				return d.bulk(b, s.conns.Background)
			}
			return nil
		}
	}
	// ByTenant changes the events of the source.
	if d.bulk != nil && !spec.ByTenant {
		spec.Rebuild.Scan = func() *logscan.Scan {
			if inBulk() && !latest().Complete { // a complete version may have readers, or a switch may wait for it
				return s.scan
			}
			return nil
		}
	}
	if spec.Rebuild.Inactive {
		spec.Rebuild.Throttle = func() int { return latest().Throttle }
	}
	if active, _ := versions.ActiveOf(siblings); spec.Rebuild.Inactive && !b.IsView() && active.Segments > 0 {
		spec.Rebuild.Ceiling = func(ctx context.Context) (registry.Cut, error) {
			cut, err := versions.Ceiling(ctx, s.conns.Work, s.named(b.Name))
			if spec.Ordered && !spec.ByTenant { // an ordered projection must wait at a failed event; deferring it would apply it out of order
				cut.Parked = nil
			}
			return cut, err
		}
	}
	return spec
}
