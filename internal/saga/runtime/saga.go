// Package runtime feeds events, replies, timers and operator actions to the state machines of a saga, and commits their
// effects.
//
// Each transaction locks its instances, lets them react in memory, and then writes state, history, commands and timers
// together. An input that an instance cannot process yet is buffered, and a poller delivers it later, in order.
package runtime

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/privacy/keyring"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/saga/store"
	"github.com/daybook-go/daybook/internal/worker/consumer"
	"github.com/daybook-go/daybook/internal/worker/crash"
	"github.com/daybook-go/daybook/internal/worker/retry"
	"github.com/daybook-go/daybook/internal/worker/service"
	"github.com/daybook-go/daybook/internal/worker/staging"
	"github.com/daybook-go/daybook/internal/worker/timers"
)

// Config holds the fields of saga.Config, with defaults applied.
type Config struct {
	consumer.Config
	KeepEnded, Poll, LocalBudget time.Duration
	Wake                         func()
	Accept                       []string
}

// Sender sends the commands of sagas and reports their results. It must be safe for concurrent use.
type Sender interface {
	flow.Preparer
	// Schema returns the PostgreSQL schema of the store, which holds both the commands and the saga tables.
	Schema() string
	// Enqueue adds the commands of one saga to tx, in one round trip. meta[i] is the metadata of commands[i]. A command
	// may be enqueued more than once; the receiver deduplicates it by ID.
	Enqueue(ctx context.Context, tx pgx.Tx, saga string, meta []eventstore.Metadata, commands []flow.Command) error
	// Replies returns the source of a saga's command results, and a function that decodes its messages. A message that
	// the function cannot decode becomes a dead letter.
	Replies(saga string) (consumer.Source, func(eventstore.RecordedEvent) (flow.Reply, error), error)
	// Staging returns what a saga needs to execute commands as local steps.
	Staging() *staging.Executor
}

// Saga runs all versions of one saga, or one reactor.
type Saga struct {
	Store           store.Store
	Events, Replies *consumer.Worker // the caller runs these concurrently with [Saga.Run]
	HasTenants      atomic.Bool      // the caller sets it before any of them starts

	name     string
	versions []flow.Parts
	machines map[int]flow.Machine // by version
	newest   flow.Machine         // starts new instances
	routing  flow.Routing         // of newest
	reactor  flow.Reactor         // set instead of machines for a reactor
	types    []string             // the event types that any version reads

	cfg    Config
	sender Sender
	log    *slog.Logger
	policy retry.Policy

	pool         atomic.Pointer[service.Pool]    // set by Attach
	running      atomic.Pointer[context.Context] // set by Attach; the handlers of local steps run in it
	executor     *staging.Executor               // of the Sender
	local        *localState                     // nil without local steps
	timers       *timers.Runner                  // nil for a reactor
	poller       *poller
	gate         timerGate
	versionWatch versionWatch
	stuckLog     logLimiter
	unmatchedLog logLimiter
	dropLog      dropLog
	keyring      keyring.Finder
	warnedOfCopy atomic.Bool
	timerNotes   crash.Allowance
	killers      sync.Map     // the crash.ID of each buffered input that this process must not run again
	quietReplies atomic.Int64 // consecutive replies that advanced no instance
	totals       [counters]atomic.Int64
}

// New prepares a saga from its versions, oldest first. It does not use the database.
func New(name string, versions []flow.Parts, source consumer.Source, sender Sender, cfg Config) (*Saga, error) {
	cfg.Logger = cfg.Logger.With("saga", name)
	sg := &Saga{
		Store: store.Store{Schema: sender.Schema(), Saga: name, Clock: cfg.Clock},
		name:  name, versions: versions, types: flow.TypesOf(versions), machines: map[int]flow.Machine{},
		cfg: cfg, sender: sender, executor: sender.Staging(), log: cfg.Logger,
		policy: retry.Policy{Attempts: cfg.Attempts, Base: cfg.RetryBase, Cap: cfg.RetryCap}.WithDefaults(),
	}
	for _, v := range versions {
		sg.newest, sg.reactor = v.Machine, v.Reactor
		sg.routing = v.Routing
		if v.Machine != nil {
			sg.machines[v.Machine.Version()] = v.Machine
		}
	}
	replies, decode, err := sender.Replies(name)
	if err != nil {
		return nil, fmt.Errorf("replies of %q: %w", name, err)
	}
	sg.gate.sources = [2]consumer.Source{source, replies}
	sg.poller = &poller{Saga: sg, wake: make(chan struct{}, 1), failures: map[store.ID]inputFailure{}}
	events := consumer.Spec{Ref: consumer.Ref(sg.Store.Events()), Select: sg.filter, Applier: eventApplier{sg}, FixedStart: flow.StartOf(versions) != 0}
	events.SeparatesTenants = sg.HasTenants.Load
	if sg.reactor == nil {
		events.StandbyReason, sg.local = sg.Outdated, sg.newLocalState(source)
		sg.timers, err = sg.newTimers()
	}
	if cfg.Clock != nil { // the consumers' backoff and redrives would never end on a test's stopped clock
		cfg.Clock = retry.NewClock(cfg.Clock)
	}
	sg.Events = consumer.New(events, source, cfg.Config)
	cfg.Classify = sg.classifyReply
	sg.Replies = consumer.New(consumer.Spec{Ref: consumer.Ref(sg.Store.Replies()), Applier: replyApplier{sg, decode}}, replies, cfg.Config)
	return sg, err
}

// Attach gives the saga the context and pool of one run. Call it before [Saga.Run] and the consumers start.
func (sg *Saga) Attach(ctx context.Context, pool *service.Pool) {
	sg.pool.Store(pool)
	sg.running.Store(&ctx)
}

// Run fires timers, polls and cleans up until ctx ends.
func (sg *Saga) Run(ctx context.Context, pool *service.Pool) error {
	var tasks sync.WaitGroup
	defer tasks.Wait()
	cleanup := service.Periodic{
		Every: cleanEvery, Do: sg.clean, Logger: sg.log, Failed: "saga cleanup failed", Recovered: "saga cleanup recovered",
		Reporter: pool.Reporter(sg.Store.Schema), Name: "cleanup of saga " + sg.name,
	}
	tasks.Go(func() { cleanup.Run(ctx) })
	if sg.reactor != nil { // a reactor has no instances or timers
		return nil
	}
	tasks.Go(func() { sg.poller.run(ctx) })
	tasks.Go(func() { sg.receiveResults(ctx) })
	return sg.timers.RunShared(ctx, pool)
}

// Wake makes the saga poll and look for due timers at once. It does not block.
func (sg *Saga) Wake() {
	if sg.reactor == nil {
		sg.poller.wakeUp()
		sg.timers.Wake()
	}
}

// Counter names something that a saga counts. A transaction decides by its counts whom to wake.
type Counter int

// The counters.
const (
	Held  Counter = iota // inputs that were stored for later
	Sent                 // commands
	Local                // commands that ran as local steps
	TimersFired
	TimersIgnored // timers that were due, but no longer apply
	TimersFailed  // timers that used up their attempts
	Stuck         // times that an instance became stuck, or its reason changed
	Acted         // items of plans
	Refused       // items of plans that changed nothing
	Unmatched     // events that have a reaction, but reached no instance
	counters      // the number of counters
)

// Total returns a counter's value in this process.
func (sg *Saga) Total(c Counter) int64 { return sg.totals[c].Load() }
