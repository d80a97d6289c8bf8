package consumer

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/worker/lease"
	"github.com/daybook-go/daybook/internal/worker/logtail"
	"github.com/daybook-go/daybook/internal/worker/parking"
	"github.com/daybook-go/daybook/internal/worker/registry"
	"github.com/daybook-go/daybook/internal/worker/service"
)

// Worker applies the events of one segment of a consumer. Create it with [New] and run it with [Run].
type Worker struct {
	*lease.Worker
	spec        Spec
	source      Source
	cfg         Config // may lack the defaults of lease.Config; those are in Term.Config
	settingsSQL string // the first statement of each transaction

	// These outlast a lease term. Only the worker's goroutine uses them.
	batchLimit batchLimit
	bulkFailed bulkFailure
}

// New returns a worker that applies the events of source. It does nothing until it is run. cfg must be valid.
func New(spec Spec, source Source, cfg Config) *Worker {
	cfg.calls = cmp.Or(cfg.calls, processAbandoned)
	w := &Worker{spec: spec, source: source, cfg: cfg, settingsSQL: settingsSQL(spec, cfg)}
	if spec.ByTenant {
		w.source = tenantSource{source}
	}
	reported, _ := source.(lease.ReportedSource)
	w.Worker = lease.NewWorker(lease.Spec{
		Ref: registry.Ref(spec.Ref), Segment: spec.Segment, Partitions: spec.Partitions, OwnerSuffix: spec.OwnerSuffix,
		StandbyReason: spec.StandbyReason, LazyStandbyReason: spec.LazyStandbyReason, StopWithSiblings: true,
		SplitsBacklogs: spec.Segments > 1 && (spec.SeparatesTenants != nil || spec.HasTenants),
		Run:            w.runTerm, Hung: w.describeHung, Obstacle: spec.Obstacle, Source: reported, Settles: true,
	}, cfg.Config)
	return w
}

// NewSegments returns a worker for each of a projection's spec.Segments. If there are several, the segments are
// balanced between processes.
func NewSegments(spec Spec, source Source, cfg Config) []*Worker {
	cfg.Config = cfg.WithDefaults() // one retry budget and log limit for all segments
	workers := make([]*Worker, spec.Segments)
	for i := range workers {
		spec.Segment = registry.FirstSegment(spec.Segments) + i
		workers[i] = New(spec, source, cfg)
	}
	if len(workers) > 1 {
		lease.Balance(leaseWorkers(workers)...)
	}
	return workers
}

// Run runs workers until ctx ends; see [lease.Run]. The error is nil or a [*ShutdownError], which also reports handlers
// that were abandoned before the shutdown.
func Run(ctx context.Context, pool *service.Pool, workers ...*Worker) error {
	return NewShutdownError(lease.Run(ctx, pool, leaseWorkers(workers)...))
}

func leaseWorkers(workers []*Worker) []*lease.Worker {
	all := make([]*lease.Worker, len(workers))
	for i, w := range workers {
		all[i] = w.Worker
	}
	return all
}

// term is a lease term with the methods that apply events in transactions.
type term struct {
	*lease.Term
	w       *Worker
	work    context.Context // Term.Work, marked for Inside
	filter  eventstore.Filter
	ceiling registry.Cut // the last result of Rebuild.Ceiling
	leftOut parking.Discards

	setsAside bool // a tenant may get a backlog
}

func (w *Worker) newTerm(lt *lease.Term) *term {
	t := &term{Term: lt, w: w, work: markInside(lt.Work, w.spec.Ref, 1), filter: w.spec.Filter}
	if w.spec.Select != nil {
		t.filter = w.spec.Select()
	}
	_, stream := w.source.(Stream)
	t.setsAside = w.spec.SeparatesTenants != nil && w.spec.SeparatesTenants() && w.cfg.OnFailure != StopConsumer && !stream && sourceName(w.source) == ""
	return t
}

// runTerm applies events for one lease term, and publishes its progress to the waiters of this process.
func (w *Worker) runTerm(lt *lease.Term) error {
	t := w.newTerm(lt)
	key := signalKey{w.spec.Ref, w.spec.Segment, t.StoreEpoch}
	if w.spec.partial() {
		key.segment = -1 // waiters do not find this entry, and query the database
	}
	reached := func() Reached {
		return Reached{
			Applied: t.Applied(), Home: w.cfg.Home, BlockedPartitions: t.Blocked.Partitions(), TimelineStart: t.TimelineStart, Pace: t.Pace,
			BlockedTenant: w.spec.ByTenant && len(t.Blocked.Partitions()) > 0, Behind: t.Blocked.Behind(),
		}
	}
	signals.enter(key, reached())
	defer signals.leave(key)
	t.OnCommit = func() { signals.move(key, reached()) }
	if err := t.begin(); err != nil {
		return err
	}
	l := &batchLoop{
		term: t, holdsQueued: sourceName(w.source) != "",
		isolator: newIsolator(w.cfg.OnFailure, w.kindOf),
		backlogs: backlogs{
			byKey: map[parking.Key]*backlog{}, isolator: newIsolator(w.cfg.OnFailure, w.kindOf),
			drains: newSizer(firstSize, t.Config.BatchSize, 0),
		},
	}
	return l.run()
}

// begin prepares the term for reading its source.
func (t *term) begin() error {
	t.Evict()
	if err := t.recordSource(); err != nil {
		return err
	}
	if err := t.readCeiling(); err != nil {
		return t.sourceError(err)
	}
	if err := t.readDiscards(); err != nil {
		return err
	}
	limits := Start{Fixed: t.w.spec.FixedStart}
	if len(t.ceiling.Applied) > 0 {
		limits.Ceiling = slices.Min(t.ceiling.Applied)
	}
	start, err := beginSource(context.WithValue(t.Held, startKey{}, limits), t.w.source, t.Pool.Work, t.w.spec.Ref)
	if err != nil {
		return t.sourceError(err)
	}
	if t.Applied().IsZero() && !start.IsZero() && !limits.Fixed {
		return t.Commit(lease.ProgressAt(start), nil, nil)
	}
	return nil
}

// readDiscards needs no repetition during the term, because whoever adds a discard ahead of the worker fences it.
func (t *term) readDiscards() (err error) {
	if t.w.spec.Replays {
		t.leftOut, err = t.Blocked.Owner().ReadDiscards(t.Held, t.Pool.Work)
	}
	return err
}

// recordSource stores the name of the consumer's source. It refuses a change once events have been applied, because the
// new source would not deliver the events that the old one left out.
func (t *term) recordSource() error {
	name := sourceName(t.w.source)
	resumable, ok := t.w.source.(ResumableSource)
	switch {
	case name == t.Source, ok && resumable.CanResume(t.Source):
		return nil
	case !t.Applied().IsZero() && t.Source != registry.AnySource:
		return Stop(fmt.Errorf("consumer: %s has followed %s up to position %s and cannot switch to %s: "+
			"restore its old source, or install a new version, which starts from the beginning",
			t.Ref(), cmp.Or(t.Source, "the log"), t.Applied().Floor(), cmp.Or(name, "the log")))
	}
	if _, err := registry.SwapSource(t.Held, t.Pool.Work, t.Ref(), t.Source, name); err != nil {
		return fmt.Errorf("consumer: record the source of %s: %w", t.Ref(), err)
	}
	return nil
}

func (t *term) follower(from Progress) Follower {
	return Follower{Ref: t.w.spec.Ref, Filter: t.filter, Applied: from, Limit: t.Config.BatchSize}
}

// openFeed starts reading after from, and returns the context for [Feed.Next].
func (t *term) openFeed(ctx context.Context, from Progress) (context.Context, Feed, error) {
	if stream, ok := t.w.source.(Stream); ok && !t.w.spec.readsLog() {
		follower := t.follower(from)
		if t.w.spec.Applier.Relaxed() {
			follower.Pace = t.Pace
		}
		feed, err := stream.Follow(ctx, follower)
		return ctx, feed, err
	}
	following := logtail.FollowAt(ctx, t.Pace)
	return following, FollowLog(following, t.w.source, t.follower(from)), nil
}
