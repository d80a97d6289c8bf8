package dispatch

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/command/dispatch/queue"
	"github.com/daybook-go/daybook/internal/command/dispatch/watch"
	"github.com/daybook-go/daybook/internal/messaging/delivery"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
	"github.com/daybook-go/daybook/internal/worker/consumer"
	"github.com/daybook-go/daybook/internal/worker/lease"
	"github.com/daybook-go/daybook/internal/worker/registry"
	"github.com/daybook-go/daybook/internal/worker/report"
	"github.com/daybook-go/daybook/internal/worker/service"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/outbox/commands"
)

// These constants identify the dispatcher's consumer and segment rows. The SQL function that cleans the outbox relies
// on them.
const (
	dispatcherName    = "commands"
	dispatcherVersion = 1
)

// Dispatcher executes the commands in the outbox on a bus. Run one in any number of processes. The dispatcher that
// holds the lease reads the commands, and starts those that it can. A command that has to wait moves to a table, from
// which any dispatcher claims it. Their sources may differ, because they all act as the store's consumer "commands".
//
// Package commands lists the guarantees. No transaction of the dispatcher waits for a handler. Commands without
// a target run on any free worker. A command's idempotency key is its ID unless the sender set one.
//
// A Dispatcher is safe for concurrent use, but only one call of Run may be active.
//
// # Retries
//
// A handler's error is retried under the same command ID, as set by Config.Attempts and Config.RetryFor. A step of a saga
// that has a Retry uses that policy instead, for up to an hour. [bus.RetryAfter] sets the next delay, and uses no retries
// unless Attempts is set. The operation shows the latest error and the time of the next attempt, which survive a
// restart.
//
// Refusals and errors marked by [bus.Permanent] are not retried. A panic is retried like an error if a saga or reactor
// sent the command, and otherwise fails it. An error that needs a change of code, such as an [*eventstore.DecodeError],
// gets only Config.Attempts in quick succession.
//
// Each command type has a retry budget and a circuit breaker per tenant. Beyond 100 failed retries in 10 s, and a fifth
// of the first attempts, retries wait. After the first attempts for 20 targets have failed in a row, one attempt starts
// per second, until one succeeds or is refused. Neither wait uses an attempt, and [bus.RetryAfter] counts for neither.
//
// # Failed commands
//
// The dispatcher gives up on a command that has no retry left, or whose handler outlasts Config.Timeout and ignores it.
// It also gives up on one that is unknown, unreadable or forbidden in this process. Before it reports the result, it cancels the
// command under its idempotency key, so that a handler that is still running in any process cannot commit. If the
// command had already taken effect, that outcome is reported instead.
//
// A handler that ignores its timeout may still have external effects. If it succeeds, its operation becomes done after
// all, and a second reply follows. A saga undoes the step again if the handler has outlasted its undo, whatever the
// handler returns, except for a refusal. The same applies to a handler that outlasts a lease or a shutdown.
//
// To cancel a command, the dispatcher passes it through the bus once more with an expired deadline. It may also do so
// for a refusal that is not stored under the key, such as [commands.CodeVersion]. Send a corrected command under a new key.
//
// If a middleware drops the reply when there is an error, a refusal looks like a failure. The command then passes
// through the bus a second time, which returns the stored refusal.
//
// # Limits
//
// The number of waiting commands has no limit, and does not affect memory. An idle process looks for them once a second.
//
// One process at a time runs the commands under a [bus.Limit], so its Config.Workers apply to them too. If it cannot renew
// its lease on a limit that has a Concurrency, it cancels their handlers.
//
// A handler that ignores the end of its context occupies a goroutine until it returns. With more than 64 such handlers,
// no other command may be able to run; Health reports this. A command that a gate ([bus.Admit]) rejects holds its
// worker until the gate admits it.
type Dispatcher struct {
	pool            *pgxpool.Pool
	source          Source
	cfg             Config
	countsEveryCall bool // Config.Attempts was set, so it includes the calls that ask for a pause
	log             *slog.Logger
	schema          string
	bus             *bus.Bus
	leaseWorker     *lease.Worker
	sql             struct{ finish, progress, sagaRows string } // frequent statements, expanded once
	slots           chan struct{}                               // limits the calls of the bus, including abandoned ones
	calls           service.Guard[callLabel]
	lifecycle       service.Lifecycle
	tenants         tenantsql.Gate

	table     queue.Table
	reporting atomic.Int32 // late returns that are being stored
	clock     retryClock
	timeline  timelineWatch
	scheduler atomic.Pointer[scheduler] // of the latest call of Run

	handledTypes    sync.Map // registered command types
	unreadableSince sync.Map // registered command type -> time.Time of its first unreadable command
	ranElsewhere    sync.Map // command type -> time.Time at which a process last reported that it can run the type

	// Set by Run.
	conns   *service.Pool
	db      *pgxpool.Pool  // conns.Work
	latency *pgsql.Latency // conns.Latency
	locks   *watch.Locks

	mu            sync.Mutex
	outageErr     error // the error that began the current outage
	waiting       int   // the number of commands that wait for the outage to end
	outageSince   time.Time
	retryLoggedAt map[string]time.Time // by command type
}

// maxHung is the number of handlers that may ignore the end of their context, in addition to Config.Workers.
const maxHung = 64

// NewDispatcher returns a dispatcher that reads commands from source and executes them on b. It validates its arguments
// and returns all errors joined. It does not access the database. pool must connect to the store that source reads. All
// running components that are created from pool share one bounded set of connections.
//
// b must use [bus.Idempotent] with the same store.
//
// The idempotency key covers a handler's one call of Repository.Handle or aggregate.Transact. Its other writes to the
// store get derived keys, as do those of a type that is declared [bus.WithoutKey]. Anything else may be repeated.
func NewDispatcher(pool *pgxpool.Pool, source Source, b *bus.Bus, cfg Config) (*Dispatcher, error) {
	f := service.ConfigErrors{Prefix: "commands: new dispatcher: "}
	f.Require(source.StartsAt() == outbox.AtBeginning, "the source starts at the head, and would skip earlier commands: leave StartAt unset")
	err := cfg.validate()
	f.Require(err == nil, "%w", err)
	if err := f.Err(); err != nil {
		return nil, err
	}
	countsEveryCall := cfg.Attempts > 0
	cfg = cfg.withDefaults()
	d := &Dispatcher{
		pool: pool, source: source, cfg: cfg, schema: source.Schema(), bus: b, table: queue.Table{Schema: source.Schema()},
		slots: make(chan struct{}, cfg.Workers+cfg.places+maxHung),
		clock: newRetryClock(cfg), retryLoggedAt: map[string]time.Time{}, countsEveryCall: countsEveryCall,
		timeline: timelineWatch{asking: make(chan struct{}, 1)},
	}
	d.log = cfg.Logger.With("schema", d.schema)
	d.calls.Linger = cancelGrace
	d.sql.finish, d.sql.progress, d.sql.sagaRows = d.expand(finishSQL), d.expand(progressSQL), d.expand(sagaRowsSQL)
	reported, _ := d.source.(lease.ReportedSource)
	d.leaseWorker = lease.NewWorker(lease.Spec{Ref: d.ref(), Run: d.lead, Obstacle: d.obstacle, Source: reported}, cfg.leaseConfig())
	return d, nil
}

func (d *Dispatcher) ref() registry.Ref {
	return registry.Ref{Store: d.schema, Name: dispatcherName, Version: dispatcherVersion}
}

// Run executes commands until ctx ends, and then returns within two seconds, or later if the database is slow. No
// command starts after ctx ends. Running handlers get one second to finish before their contexts are cancelled. The
// next dispatcher reruns the unfinished commands.
//
// Run returns nil after a clean shutdown, a [*NotInstalledError] if the store's tables are missing, or a
// [*ShutdownError] if handlers are still running.
//
// Run waits indefinitely for an unavailable database. The dispatcher stops, and Health gives the remedy, in two cases:
// the log is not the one that it read before ([*eventstore.HistoryError]), or commands were removed from the outbox
// because no dispatcher ran for too long ([*outbox.LostError]).
//
// Keep a dispatcher running. While an old command is unfinished, the store retains idempotency keys beyond
// postgres.Config.KeepKeys.
func (d *Dispatcher) Run(ctx context.Context) error {
	ctx = tenancy.WholeLog(ctx)
	return d.lifecycle.Run(ctx, "commands: run: the dispatcher", d.pool, d.install, func(pool *service.Pool) error { return d.run(ctx, pool) })
}

func (d *Dispatcher) run(ctx context.Context, pool *service.Pool) error {
	d.conns, d.db, d.latency = pool, pool.Work, pool.Latency
	d.locks = watch.NewLocks(pool, d.schema)
	var background sync.WaitGroup
	background.Go(func() { d.clean(ctx) })
	s, stopped := d.newScheduler(ctx)
	d.scheduler.Store(s)
	background.Go(s.claimWaiting)
	err := consumer.NewShutdownError(lease.Run(ctx, pool, d.leaseWorker))
	stopped()
	background.Wait()
	d.finishLateReports(ctx)
	var hung []string
	for _, h := range d.calls.Hung() {
		hung = append(hung, h.Label.String())
	}
	if slices.Sort(hung); len(hung) > 0 {
		return &ShutdownError{Commands: hung}
	}
	if err != nil {
		return fmt.Errorf("commands: run: %w", err)
	}
	return nil
}

// install checks that the tables exist, and registers the dispatcher as a consumer unless it is already registered.
func (d *Dispatcher) install(ctx context.Context, db *pgxpool.Pool) error {
	missing, err := pgsql.MissingTable(ctx, db, d.schema, "consumers", "subscribers", "operations", "saga_commands", "queued_commands")
	if err != nil {
		return fmt.Errorf("commands: run: check the tables: %w", err)
	}
	if missing != "" {
		return &NotInstalledError{Schema: d.schema, Missing: "table " + missing}
	}
	stored, err := registry.Ensure(ctx, db, d.ref(), registry.Spec{Kind: registry.Dispatcher, Segments: 1})
	if err != nil {
		return fmt.Errorf("commands: run: register the dispatcher: %w", err)
	}
	if stored.Kind != registry.Dispatcher {
		return fmt.Errorf("commands: run: consumer %q version %d of the store is a %s: rename that consumer", dispatcherName, dispatcherVersion, stored.Kind)
	}
	return nil
}

// Health returns the dispatcher's state in this process, without accessing the database. The dispatcher is not ready if
// it is waiting for the database, has stopped, or has too many hung handlers. A dispatcher without the lease is ready
// and in state "standby", even while it runs waiting commands. The dispatcher with the lease is ready and in state
// "degraded" while commands are being retried, wait for a handler, or have an open circuit breaker.
func (d *Dispatcher) Health(context.Context) eventstore.Health {
	if !d.lifecycle.Running() {
		return eventstore.Health{Component: "dispatcher", State: "not running", Reason: "call Run"}
	}
	h := d.leaseWorker.Status().Health("dispatcher")
	if s := d.scheduler.Load(); s != nil && h.State == string(lease.Running) {
		if reason := s.describeTrouble(); reason != "" {
			h.State = "degraded"
			h.Reason = reason
		}
	}
	if s := d.scheduler.Load(); s != nil && h.Ready {
		if reason := s.limits.Trouble(); reason != "" {
			h.State = "degraded"
			h.Reason = reason
		}
	}
	if hung := d.calls.Hung(); len(hung) > 0 {
		h.Reason = service.DescribeHung(hung)
		h.Ready = h.Ready && len(hung) < maxHung
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.waiting > 0 {
		h.Ready, h.State, h.Reason, h.Since = false, string(lease.Waiting), d.outageErr.Error(), d.outageSince
	}
	return h
}

// obstacle returns the error that keeps the dispatcher from running commands, or nil.
func (d *Dispatcher) obstacle() (since time.Time, err error) {
	if hung := d.calls.Hung(); len(hung) >= maxHung {
		return since, report.Mark(errors.New(service.DescribeHung(hung)), report.HungHandler, "")
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.waiting == 0 {
		return since, nil
	}
	cause, object := report.Classify(d.outageErr, report.Other)
	return d.outageSince, report.Mark(d.outageErr, cause, object)
}

// ShutdownError reports handlers that ignored the end of their context and are still running after Run has returned.
// The dispatcher's lease is released. If such a handler commits later, the next dispatcher finds the outcome under the
// idempotency key, so the command takes effect once.
type ShutdownError struct {
	// Commands holds the quoted type and the ID of each command.
	Commands []string
}

// Error names the commands and the remedy.
func (e *ShutdownError) Error() string {
	return fmt.Sprintf("commands: run: shut down: the handlers of %s ignore the end of their context and still run: make them return when ctx ends",
		strings.Join(e.Commands, ", "))
}

// NotInstalledError reports that tables of the store are missing; migrate the store. Its fields are:
//
//	Schema  string // the schema that was searched
//	Missing string // the first missing table
type NotInstalledError = outbox.NotInstalledError

// Source supplies a dispatcher with commands. It is either [Local] or a [*delivery.Subscription] to [commands.Topic].
type Source interface {
	consumer.Source
	consumer.Beginner
	// StartsAt returns the start position. It must be the beginning, or earlier commands would never run.
	StartsAt() outbox.Start
	// Schema returns the PostgreSQL schema of the store.
	Schema() string
}

// subscriberGroup identifies the dispatcher as a subscriber of Topic, so that cleaning the outbox waits for it.
const subscriberGroup = "dispatcher"

// Local returns a source that reads commands directly from the outbox, without a relay or broker. Pass the result of a
// separate call of store.Outbox() as rows.
//
// The alternative is a [delivery.Subscription] to [commands.Topic] that starts at the beginning and has no CatchUp. A
// program can switch between the two at any restart without losing, repeating or reordering commands.
//
// A relay publishes commands and the replies to sagas even if no process reads them from the broker. If the store has
// no relay, a dispatcher with this source removes finished commands and consumed saga replies from the outbox. It stops
// at the first message that needs a relay.
func Local(rows delivery.Rows) Source {
	direct, err := delivery.NewDirect(rows, delivery.SubscriptionConfig{Topic: commands.Topic, Group: subscriberGroup})
	if err != nil {
		panic(err) // the topic and the group are valid constants
	}
	return &localSource{direct, rows}
}

type localSource struct {
	*delivery.Direct
	rows delivery.Rows
}
