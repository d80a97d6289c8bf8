package projection

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/consumer"
	"github.com/daybook-go/daybook/internal/versions"
	"github.com/daybook-go/daybook/internal/worker/registry"
	"github.com/daybook-go/daybook/internal/worker/service"
)

// Source is what projections follow. The logs of the engines, such as *postgres.Log, satisfy it, and so does
// *outbox.Subscription, whose messages a runner receives instead of reading them. It is an interface with the methods
//
//	// at most limit events after a position that f selects, and how far the page is complete
//	ReadPage(ctx context.Context, after eventstore.Position, f eventstore.Filter, limit int) (eventstore.Page, error)
//	// returns when the log may have something beyond a position, or when ctx ends
//	Wait(ctx context.Context, after eventstore.Position) error
//
// An error of ReadPage that matches [eventstore.ErrHistory] stops the projection; any other is waited out.
type Source = consumer.Source

// Config of a [Runner]. The zero value works.
type Config struct {
	// Lease is how long a process that fell silent keeps the others from taking over its projections. It does not
	// limit handlers; Timeout does. Default 10 s.
	Lease time.Duration
	// BatchSize is the greatest number of events that one transaction applies. A batch also ends at 4 MiB. Default 500.
	// A view that is rebuilt commits many batches at once; so does its first build, unless BatchSize is set.
	// The default for an inactive view is 2,000.
	BatchSize int
	// OnFailure says what becomes of an event that fails. Default [Park].
	OnFailure OnFailure
	// Attempts is how often an event that fails is applied, with growing pauses, before its sequence is parked or, with
	// [Stop], its projection stops. Default 5.
	Attempts int
	// RetryBase and RetryCap bound the pauses of [Park]: each is random between nothing and a bound, which is RetryBase at
	// first and doubles up to RetryCap. Default 1 s and 60 s: five attempts take 15 s at most.
	RetryBase, RetryCap time.Duration
	// Classify judges what handlers return: whether another attempt may help, whether none does, or whether something is
	// away that all events need. Errors of the connection to the database, and events that cannot be decoded or have an
	// unknown type, are judged without it. Default: every other error is transient.
	// Newer events ([eventstore.ErrNewerVersion]) and unavailable privacy keys always make the worker wait.
	Classify eventstore.Classifier
	// MaxParked is how many sequences a projection sets aside; before the next event that fails it stops. Default 10,000, at
	// most 100,000.
	MaxParked int
	// Timeout is how long handlers, or folds, may take for one transaction. Then the context that they got ends, and they have
	// failed. When they ignore that too, they are left to themselves: their transaction is rolled back, what they do takes no
	// effect any more, and everything else goes on. Events that took too long together are tried again one by one, each with a
	// time of its own. Health says which handlers still run; beyond 64 in a process the projection stops. Default 30 s.
	Timeout time.Duration
	// Clock says when what was set aside is tried again. Default [time.Now].
	Clock func() time.Time
	// Logger gets a line per change of state, never one per event. Default: none.
	// Besides there are one for each sequence that is parked, or released after that, and one for where a panic came from:
	// at most ten of a kind in a second, and one that counts what was left out.
	Logger *slog.Logger
	// Observer is told of each batch, of failures, and of what is set aside. Default: none.
	Observer eventstore.Observer
	// Inline lists inline views that this runner rebuilds, switches and verifies. The [Inline] hook still applies them.
	// They may be the runner's only work.
	Inline []Definition

	probe func(place string)
}

// OnFailure says what becomes of an event that fails: [Park] or [Stop].
type OnFailure = consumer.OnFailure

const (
	// Park sets the event's sequence aside, which are the events with its partition key. It is tried again after a pause,
	// and when it has had its attempts, or when none can help, it waits for people. Everything else goes on; later events
	// of the sequence wait behind it, and are applied in order.
	Park = consumer.BlockKey
	// Stop tries the event again in place while everything waits, and stops the projection just before it when it has had
	// its attempts.
	Stop = consumer.StopConsumer
)

// Runner follows the log and applies projections, each in its own transactions and at its own pace. Any number of
// processes may run the same projections: one of them works on each, the others wait to take over. The segments
// of a projection are spread evenly over the processes. The runner also does the work of rebuilds and switches.
//
// An event that fails sets its sequence aside, which are the events with its partition key, and everything else goes on; see
// [Park]. A projection stops when it has set aside as many as Config.MaxParked, with [Stop] when an event has failed
// Config.Attempts times, and when the log is not the one it had read. The others go on. It is tried again by a process that
// starts later, or that was waiting to take over, but not by the one that gave up: deploying a fixed program is all that is
// needed.
//
// A Runner is safe for concurrent use, but Run only once at a time.
type Runner struct {
	pool    *pgxpool.Pool
	source  Source
	inner   consumer.Config
	defined []*definition
	inline  []*definition
	bounded bool // by CatchUp
	life    service.Lifecycle

	supervisor atomic.Pointer[supervisor] // of the latest Run
}

// NewRunner checks definitions and configuration; it does not touch the database. All running components made from
// pool share one bounded set of connections, opened with its settings. The errors of all faults are joined.
func NewRunner(pool *pgxpool.Pool, source Source, cfg Config, projections ...Definition) (*Runner, error) {
	inner := consumer.Config{
		Lease: cfg.Lease, BatchSize: cfg.BatchSize, OnFailure: cfg.OnFailure, Attempts: cfg.Attempts, RetryBase: cfg.RetryBase,
		RetryCap: cfg.RetryCap, Classify: cfg.Classify, MaxParked: cfg.MaxParked, Clock: cfg.Clock,
		Logger:  cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler)),
		Timeout: cmp.Or(cfg.Timeout, consumer.DefaultTimeout), Observer: cfg.Observer, Probe: cfg.probe, Home: pool,
	}
	f := service.ConfigErrors{Prefix: "projection: new runner: "}
	f.Require(pool != nil, "pool is nil: pass the pool of the read models' database")
	f.Require(source != nil, "source is nil: pass the store's Log, or an outbox.Subscription")
	f.Require(len(projections)+len(cfg.Inline) > 0, "there are no projections: pass at least one")
	err := inner.Validate()
	f.Require(err == nil, "%w", err)
	all, err := define(slices.Concat(projections, cfg.Inline))
	f.Add(err)
	var defined, inline []*definition
	for _, d := range all {
		if d.merges != nil {
			d.merges.Logger = cmp.Or(cfg.Logger, slog.Default())
		}
		listed := slices.ContainsFunc(cfg.Inline, func(p Definition) bool { return p != nil && p.ConsumerRef() == d.ref })
		switch {
		case d.inline && listed:
			inline = append(inline, d)
		case d.inline:
			f.Add(fmt.Errorf("projection: define %s: Inline: is true: pass it to the Inline hook, not to a Runner", d))
		case listed:
			f.Addf("Config.Inline: %s is not inline: pass it as an argument instead", d)
		default:
			defined = append(defined, d)
		}
	}
	if err := f.Err(); err != nil {
		return nil, err
	}
	return &Runner{pool: pool, source: source, inner: inner, defined: defined, inline: inline}, nil
}

// Run works until ctx ends, and then returns nil within two seconds: a batch in hand may finish for one second. It
// returns at once with a [*NotInstalledError] or [*ShapeError] for each projection whose tables are missing or
// different, and with a [*ShutdownError] when a handler ignores the end of its context. A database that is away is
// waited for.
func (r *Runner) Run(ctx context.Context) error {
	var builds []versions.Build
	setup := func(ctx context.Context, db *pgxpool.Pool) (err error) {
		if err = r.prepare(ctx, db); err == nil {
			builds, err = r.poll(ctx, db)
		}
		return err
	}
	return r.life.Run(ctx, "projection: run: the runner", r.pool, setup, func(pool *service.Pool) error {
		return r.supervise(ctx, pool, builds)
	})
}

// prepare compares the definitions with the store and records the changes that are allowed.
func (r *Runner) prepare(ctx context.Context, db *pgxpool.Pool) error {
	all := slices.Concat(r.defined, r.inline)
	if err := check(ctx, db, all); err != nil {
		return err
	}
	if err := reconcile(ctx, db, all); err != nil || r.bounded {
		return err
	}
	return versions.RaiseTargets(ctx, db, r.refs())
}

func (r *Runner) refs() (refs []registry.Ref) {
	for _, d := range slices.Concat(r.defined, r.inline) {
		refs = append(refs, registry.Ref(d.ref))
	}
	return refs
}

func (r *Runner) poll(ctx context.Context, db *pgxpool.Pool) ([]versions.Build, error) {
	return versions.Poll(ctx, db, r.inner.LeaseOrDefault(), r.refs())
}

// definitionOf returns the definition that b is built from, or nil if this runner lacks it.
func (r *Runner) definitionOf(b versions.Build) *definition {
	candidates := r.defined
	if b.IsInline() {
		candidates = r.inline
	}
	for _, d := range candidates {
		if d.ref.Name == b.Name && d.ref.Version == b.Number() && d.fingerprint == b.Fingerprint {
			return d
		}
	}
	return nil
}

// drain is [versions.Switcher.Drain]. It leaves builds without a definition to other processes.
func (r *Runner) drain(ctx context.Context, tx pgx.Tx, b versions.Build) (more bool, err error) {
	if d := r.definitionOf(b); d != nil {
		return d.drain(ctx, tx, b)
	}
	return true, nil
}
