package commands

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/consumer"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/worker/lease"
	"github.com/daybook-go/daybook/internal/worker/registry"
	"github.com/daybook-go/daybook/internal/worker/service"
	"github.com/daybook-go/daybook/outbox"
)

// The dispatcher's rows in the store. The function that cleans the outbox knows them.
const (
	dispatcherName    = "commands"
	dispatcherVersion = 1
	ownSegment        = `g.consumer = 'commands' AND g.version = 1 AND g.segment = 0`
)

// Dispatcher runs the commands of the outbox on a bus. Run one in as many processes as you like. One of them holds a lease
// and orders the commands. When its workers are busy, or it lacks a handler, it offers commands to the others. Their
// sources may differ: all are the one consumer "commands" of the store.
//
// Commands of one target run in the order in which they were sent, and a slow one delays only that target. Commands without
// a target run on any free worker. A result and its reply are committed in one transaction. If a process dies before that,
// the command runs again, and its idempotency key, which is its ID unless it came with another, returns the first outcome.
//
// A Dispatcher is safe for concurrent use, but Run only once at a time.
type Dispatcher struct {
	pool     *pgxpool.Pool
	source   Source
	cfg      Config
	log      *slog.Logger
	schema   string
	outbox   outbox.Schema
	dispatch func(context.Context, bus.Command) (bus.Reply, error)
	bus      *bus.Bus
	worker   *lease.Worker
	sql      statements
	slots    chan struct{}
	calls    service.Guard[callLabel]
	life     service.Lifecycle
	bare     atomic.Bool // the bus has no bus.Idempotent

	busy atomic.Int32 // workers in use

	blocked         atomic.Pointer[handover] // a command that this leader cannot run
	unhandled       atomic.Pointer[handover] // the command for which it gave up the lease
	yielded         map[string]bool          // the types of such commands; only the leader uses it
	handled         sync.Map                 // registered command types
	unreadableSince sync.Map                 // registered command type -> time.Time

	// Set by Run.
	conns   *service.Pool
	db      *pgxpool.Pool  // conns.Work
	latency *pgsql.Latency // conns.Latency

	mu      sync.Mutex
	away    string // why the database cannot be reached, as commands have found; empty when it can
	waiting int    // how many commands wait for it
	since   time.Time
}

type statements struct{ finish, run, relayed, clean, standing, outcome string }

// maxHung is how many handlers that ignore their contexts a process bears, beyond Config.Workers.
const maxHung = 64

// NewDispatcher checks the configuration; it does not touch the database. All running components made from pool share one
// bounded set of connections. pool must be of the store that source reads, and b must carry out each
// command once, by [bus.Idempotent] with that store. The errors of all faults are joined.
func NewDispatcher(pool *pgxpool.Pool, source Source, b *bus.Bus, cfg Config) (*Dispatcher, error) {
	f := service.ConfigErrors{Prefix: "commands: new dispatcher: "}
	f.Require(pool != nil, "pool is nil: pass the pool of the store's database")
	switch {
	case source == nil:
		f.Addf("source is nil: pass commands.Local(store.Outbox()) or an outbox.Subscription")
	case source.Carries() != "topic "+Topic:
		f.Addf("the source carries %q: subscribe to topic %q, without CatchUp", source.Carries(), Topic)
	case source.StartsAt() != outbox.AtBeginning:
		f.Addf("the source starts at the head, and would pass by what was sent before: leave StartAt out")
	}
	f.Require(b != nil, "the bus is nil: pass the one that bus.New made")
	err := cfg.validate()
	f.Require(err == nil, "%w", err)
	if err := f.Err(); err != nil {
		return nil, err
	}
	cfg = cfg.withDefaults()
	d := &Dispatcher{
		pool: pool, source: source, cfg: cfg, schema: source.Schema(), outbox: outbox.Schema(source.Schema()),
		slots: make(chan struct{}, cfg.Workers+maxHung), yielded: map[string]bool{},
	}
	d.log = cfg.Logger.With("schema", d.schema)
	d.dispatch, d.bus, d.calls.Linger = onceBy(b, d.forgotten), b, linger
	in := d.expand
	d.sql = statements{in(finishSQL), in(runSQL), in(relayedSQL), in(cleanSQL), in(standingSQL), in(outcomeSQL)}
	ref := registry.Ref{Store: d.schema, Name: dispatcherName, Version: dispatcherVersion}
	d.worker = lease.NewWorker(lease.Spec{Ref: ref, StandbyReason: d.abstains, Run: d.lead}, cfg.leaseConfig())
	return d, nil
}

// Run carries out commands until ctx ends, and then returns within two seconds: handlers that are at work have one
// second to end, then their contexts end; what has not ended by then is run again by the next dispatcher. No command
// begins after ctx has ended. The error is nil, a [*NotInstalledError] when the store lacks the tables, or a
// [*ShutdownError] that names the commands whose handlers have not returned: should they commit later, the next
// dispatcher finds that, and repeats nothing. A slow database extends these times.
//
// A database that is away is waited for. When the log is not the one that was read before, or commands were lost because
// no dispatcher ran for longer than the outbox keeps them, the dispatcher stops, and Health says what to do.
func (d *Dispatcher) Run(ctx context.Context) error {
	return d.life.Run(ctx, "commands: run: the dispatcher", d.pool, d.install, func(pool *service.Pool) error { return d.run(ctx, pool) })
}

func (d *Dispatcher) run(ctx context.Context, pool *service.Pool) error {
	d.conns, d.db, d.latency = pool, pool.Work, pool.Latency
	var background sync.WaitGroup
	background.Go(func() { d.clean(ctx) })
	background.Go(func() { d.claimOffers(ctx) })
	err := consumer.NewShutdownError(lease.Run(ctx, pool, d.worker))
	background.Wait()
	var late []string
	for _, h := range d.calls.Hung() {
		late = append(late, h.Label.String())
	}
	if slices.Sort(late); len(late) > 0 {
		return &ShutdownError{Commands: late}
	}
	if err != nil {
		return fmt.Errorf("commands: run: %w", err)
	}
	return nil
}

// install makes the dispatcher's rows, which the first of a store does.
func (d *Dispatcher) install(ctx context.Context, db *pgxpool.Pool) error {
	missing, err := pgsql.MissingTable(ctx, db, d.schema, "consumers", "subscribers", "operations", "saga_commands")
	if err != nil {
		return fmt.Errorf("commands: run: look for the tables: %w", err)
	}
	if missing != "" {
		return &NotInstalledError{Schema: d.schema, Missing: "table " + missing}
	}
	ref := registry.Ref{Store: d.schema, Name: dispatcherName, Version: dispatcherVersion}
	stored, err := registry.Ensure(ctx, db, ref, registry.Spec{Kind: "dispatcher", Segments: 1})
	if err != nil {
		return fmt.Errorf("commands: run: register the dispatcher: %w", err)
	}
	if stored.Kind != "dispatcher" {
		return fmt.Errorf("commands: run: consumer %q version %d of the store is a %s: give that one another name", dispatcherName, dispatcherVersion, stored.Kind)
	}
	return nil
}

// Health says how the dispatcher is doing, as this process knows it; it does not touch the database. It is not ready
// while it waits for the database, when it has stopped, when so many handlers ignore the end of their contexts that nothing
// else can run, and when the bus turned out to have no [bus.Idempotent]. One without the lease is ready in state "standby",
// also while it runs offered commands.
func (d *Dispatcher) Health(context.Context) eventstore.Health {
	if !d.life.Running() {
		return eventstore.Health{Component: "dispatcher", State: "not running", Reason: "call Run"}
	}
	h := d.worker.Status().Health("dispatcher")
	if h.State == string(lease.Standby) && h.Reason != "" && d.unhandled.Load() != nil {
		h.State = "degraded"
	}
	if blocked := d.blocked.Load(); blocked != nil && h.State == string(lease.Running) {
		h.State, h.Reason = "degraded", blocked.Error()
	}
	if hung := d.calls.Hung(); len(hung) > 0 {
		h.Reason = service.DescribeHung(hung)
		h.Ready = h.Ready && len(hung) < maxHung
	}
	if d.bare.Load() {
		h.Ready, h.Reason = false, noIdempotent
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.waiting > 0 {
		h.Ready, h.State, h.Reason, h.Since = false, string(lease.Waiting), d.away, d.since
	}
	return h
}

const noIdempotent = "the bus has no bus.Idempotent: commands that expire or are given up may yet take effect: give it to bus.New"

// forgotten notes that the bus lacks its middleware.
func (d *Dispatcher) forgotten() {
	if !d.bare.Swap(true) {
		d.log.Error("a mistake in the set-up of the bus", "reason", noIdempotent)
	}
}

// waits notes that a command waits for the database, because of err, or no longer does.
func (d *Dispatcher) waits(err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if err == nil {
		d.waiting--
		return
	}
	if d.waiting++; d.waiting == 1 {
		d.away, d.since = err.Error(), time.Now()
		d.log.Warn("commands wait for the database", "reason", d.away)
	}
}

// scopeOf is the scope of a command: its own, or that of its metadata, as the bus has it.
func scopeOf(c bus.Command) string {
	if c.Scope == "" {
		return aggregate.ScopeOf(c.Metadata)
	}
	return c.Scope
}
