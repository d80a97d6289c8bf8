package projection

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
	"github.com/daybook-go/daybook/internal/worker/consumer"
	"github.com/daybook-go/daybook/internal/worker/registry"
	"github.com/daybook-go/daybook/internal/worker/service"
)

// Config configures the projections of an App. The zero value is valid.
type Config struct {
	// Lease is the time after which other processes take over the projections of an unresponsive process. It does not
	// limit handlers; Timeout does. Default 10 s.
	Lease time.Duration
	// BatchSize is the maximum number of events that one transaction applies. A batch is also limited to 4 MiB. Default
	// 500, or 2,000 for an inactive view. A rebuild of a view commits many batches together; so does its first build,
	// unless BatchSize is set. A transaction exceeds both limits where it would otherwise split an append.
	BatchSize int
	// OnFailure is the policy for an event that fails. Default [KeepWhole].
	OnFailure OnFailure
	// Attempts is the number of times a failing event is tried before its partition key is parked or, with [Stop], its
	// projection stops. Default 5.
	Attempts int
	// RetryBase and RetryCap control the backoff between attempts, except under [Stop]. Each delay is random between zero and a
	// limit that starts at RetryBase and doubles up to RetryCap. The defaults are 1 s and 60 s, so five attempts wait
	// 15 s at most.
	RetryBase, RetryCap time.Duration
	// Classify decides whether a handler's error is transient, permanent, or an outage that affects all events. By
	// default it is transient. Classify is not called for database connection errors, or for events that cannot be
	// decoded or have an unknown type. Events from newer code ([eventstore.ErrNewerVersion]) and unavailable privacy
	// keys always make the worker wait.
	Classify eventstore.Classifier
	// MaxParked is the maximum number of blocked partition keys per projection. At that limit, the next failing event
	// stops the projection. One tenant may block at most half of them; its later events then wait in a backlog.
	// Default 10,000, at most 100,000.
	MaxParked int
	// Timeout limits the time that handlers or folds may take for one transaction. When it expires, their context is
	// canceled and the attempt fails. If a batch times out, its events are retried one by one, each with the full
	// timeout. Default 30 s.
	//
	// A handler that ignores the cancellation is abandoned: its transaction is rolled back, its later writes have no
	// effect, and the projection continues. App.Health reports abandoned handlers that still run. If a process has
	// more than 64 of them, the projection stops.
	Timeout time.Duration
	// Clock returns the current time for scheduling retries. Default [time.Now].
	Clock func() time.Time
	// Logger receives one line per change of state, never one per event. It also receives a line when a partition key
	// is parked or later released, and the stack of each panic. Those lines are limited to ten of each kind per second,
	// followed by a count of the omitted lines. Default: the App's Logger.
	Logger *slog.Logger
	// Observer is notified of batches, failures and blocked partition keys. Default: none.
	Observer eventstore.Observer

	probe func(point string) // called at the crash points of tests
}

// OnFailure is the policy for an event that fails: [KeepWhole], [Park] or [Stop].
type OnFailure = consumer.OnFailure

const (
	// KeepWhole blocks the failed event's partition key from the start of the event's commit. The commit is retried with
	// backoff. After its last attempt or a permanent error, the event is parked as a dead letter until an operator redrives
	// or discards it. Later events of the key wait behind it and are then applied in order. Other keys continue, up to
	// a commit that has events of the blocked key and of another one. The projection waits before such a commit, or only
	// the commit's tenant does. A projection with several segments, or on a subscription without FromLog, acts as under Park.
	KeepWhole = consumer.KeepWhole
	// Park blocks the key only from the failed event on, and always continues with the other keys. Meanwhile readers see
	// a part of each commit that has a waiting event, such as one side of a transfer.
	Park = consumer.BlockKey
	// Stop retries the failed event while all other events wait. After the last attempt, it stops the projection just
	// before that event's append, so readers never see a part of it.
	Stop = consumer.StopConsumer
)

// runner follows the log and applies events to projections. Each projection has its own transactions and checkpoint.
// The checkpoint also advances over events that the projection does not handle, so any token can be waited for. The
// runner performs rebuilds and version switches too.
//
// Any number of processes may run the same projections. Each segment of a projection is owned by one process at a time,
// and the others stand by to take over. Segments are spread evenly over the processes.
//
// By default a failed event blocks its partition key; see [KeepWhole]. A projection stops if it reaches
// [Config.MaxParked], if an event uses up its attempts under [Stop], or if the log no longer matches the history that
// the projection has read. Other projections continue. A process that starts later or was on standby retries the
// stopped projection, but the process that stopped it does not. Deploying a fix is therefore enough to resume it.
//
// A runner is safe for concurrent use, but only one call of Run may be active at a time.
type runner struct {
	pool    *pgxpool.Pool
	source  consumer.Source
	cfg     consumer.Config
	defined []*definition
	inline  []*definition
	mirrors []*Mirror
	life    service.Lifecycle

	supervisor atomic.Pointer[supervisor] // of the latest Run
}

// NewRunner returns a runner that applies the events of source to the projections. The store applies those of inline views,
// which the runner only rebuilds, switches and verifies. NewRunner validates the definitions and cfg
// without using the database, and reports all problems in one error. The runner does not use the connections of pool:
// all running components created from pool share a separate, bounded set of connections with the same settings.
func (internals) NewRunner(pool *pgxpool.Pool, source consumer.Source, cfg Config, projections ...Definition) (*runner, error) {
	inner := consumer.Config{
		Lease: cfg.Lease, BatchSize: cfg.BatchSize, OnFailure: cfg.OnFailure, Attempts: cfg.Attempts, RetryBase: cfg.RetryBase,
		RetryCap: cfg.RetryCap, Classify: cfg.Classify, MaxParked: cfg.MaxParked, Clock: cfg.Clock,
		Logger:  cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler)),
		Timeout: cmp.Or(cfg.Timeout, consumer.DefaultTimeout), Observer: cfg.Observer, Probe: cfg.probe, Home: pool,
	}
	f := service.ConfigErrors{Prefix: "projection: new runner: "}
	err := inner.Validate()
	f.Require(err == nil, "%w", err)
	all, err := define(projections)
	f.Add(err)
	var defined, inline []*definition
	for _, d := range all {
		if d.logger != nil {
			d.logger.Store(cfg.Logger)
		}
		switch {
		case d.inline:
			d.panics.logger = inner.Logger
			inline = append(inline, d)
		case d.fromLog && !carriesLog(source):
			f.Addf("%s: FromLog: is true, but the source has only a topic: remove FromLog, or do not name the projection in App.Subscribe", d)
		default:
			defined = append(defined, d)
		}
	}
	if err := f.Err(); err != nil {
		return nil, err
	}
	return &runner{pool: pool, source: source, cfg: inner, defined: defined, inline: inline}, nil
}

// Mirror makes the runner send the mirrors of its views. Call it before Run.
func (r *runner) Mirror(mirrors ...*Mirror) error {
	r.mirrors = slices.Clone(mirrors)
	return checkMirrors(mirrors, slices.Concat(r.defined, r.inline))
}

// carriesLog reports whether s can be read as the whole log.
func carriesLog(s consumer.Source) bool {
	named, ok := s.(consumer.NamedSource)
	return !ok || named.Carries() == ""
}

// Run applies events until ctx ends, and then returns nil within two seconds. A batch in progress gets one second to
// finish. If the database is unavailable, Run waits for it.
//
// Run fails immediately with a [*NotInstalledError] or [*ShapeError] for each projection whose tables are missing or
// differ from its definition. It returns a [*ShutdownError] if a handler ignores the cancellation of its context.
func (r *runner) Run(ctx context.Context) error {
	ctx = tenancy.WholeLog(ctx)
	var builds []versions.Build
	var tenants bool
	setup := func(ctx context.Context, db *pgxpool.Pool) (err error) {
		if err = r.prepare(ctx, db); err == nil {
			builds, err = versions.Poll(ctx, db, r.cfg.LeaseOrDefault(), r.refs())
		}
		if err == nil {
			tenants, err = tenantsql.HasTenants(ctx, db, r.refs()[0].Store)
		}
		return err
	}
	return r.life.Run(ctx, "projection: run: the runner", r.pool, setup, func(pool *service.Pool) error {
		return r.supervise(ctx, pool, builds, tenants)
	})
}

// prepare compares the definitions with the store and records the changes that are allowed.
func (r *runner) prepare(ctx context.Context, db *pgxpool.Pool) error {
	all := slices.Concat(r.defined, r.inline)
	if err := check(ctx, db, all); err != nil {
		return err
	}
	if err := reconcile(ctx, db, all); err != nil {
		return err
	}
	return versions.RaiseTargets(ctx, db, r.refs())
}

func (r *runner) refs() (refs []registry.Ref) {
	for _, d := range slices.Concat(r.defined, r.inline) {
		refs = append(refs, registry.Ref(d.ref))
	}
	return refs
}

// definitionOf returns the definition that b is built from, or nil if this runner lacks it.
func (r *runner) definitionOf(b versions.Build) *definition {
	candidates := r.defined
	if b.IsInline() {
		candidates = r.inline
	}
	for _, d := range candidates {
		if d.ref.Name == b.Name && d.ref.Version == b.Number() && (d.fingerprint == b.Fingerprint || d.table != nil && d.table.Mark()+d.fingerprint == b.Fingerprint) {
			return d
		}
	}
	return nil
}

// drain implements [versions.Switcher.Drain]. It leaves a build to other processes if this runner lacks its definition.
func (r *runner) drain(ctx context.Context, tx pgx.Tx, b versions.Build) (more bool, err error) {
	if d := r.definitionOf(b); d != nil {
		return d.drain(ctx, tx, b)
	}
	return true, nil
}

// named implements [Named] for a bare reference.
type named consumer.Ref

func (n named) ConsumerRef() consumer.Ref { return consumer.Ref(n) }
