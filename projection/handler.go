package projection

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/consumer"
	"github.com/daybook-go/daybook/internal/ctxvalue/replay"
	"github.com/daybook-go/daybook/internal/versions"
	"github.com/daybook-go/daybook/internal/worker/handlertx"
	"github.com/daybook-go/daybook/internal/worker/registry"
	"github.com/daybook-go/daybook/internal/worker/service"
)

// Projection is a read model made by handlers, for what is not a fold per key. Its tables are the user's.
//
// A Projection is immutable. Handlers run one after the other in the order of the log; in an inline projection several
// appends run them at once.
type Projection struct {
	// Name and Version are the consumer's. Another version starts at the beginning of the log.
	Name    string
	Version int
	// Events names the event types of the handlers.
	Events   *eventstore.Catalog
	Handlers []Handler
	// Tables gives each version its own tables, so that it can be built beside the active one. Setup creates them and
	// handlers write them without a schema name. They are stored in the schema <Name>_v<Version>. Readers use the SQL
	// views readmodels.<table>, which show the active version.
	//
	// Without Tables, the Setup of a new version must create new tables or clear the old ones. Otherwise that version
	// stops instead of counting events twice.
	Tables []string
	// Setup creates the tables. [Install] runs it in the transaction that registers this version. With Tables it also
	// runs for each rebuild. The schema readmodels exists.
	Setup func(ctx context.Context, tx pgx.Tx) error
	// Inline: the handlers run in the append's own transaction, through [Inline], and not in a [Runner].
	Inline bool
	// StoreSchema is the schema of the event store. Default "daybook".
	StoreSchema string
	// Segments spreads the partitions over this many workers. Events are then ordered only within a partition key, and
	// handlers run concurrently. 0 keeps the installed count, which starts at 1.
	Segments int
	// ManualSwitch keeps a new version inactive until an operator switches to it.
	ManualSwitch bool
	// OnForget removes the personal values of a forgotten subject from the tables. A [Runner] calls it for every erasure,
	// under the rules of a handler, and retries it until it succeeds. Events handled afterwards carry erased values.
	//
	// Without it, a projection is rebuilt if it reads the subject's event types, or a read model that does. If it is inline
	// or has no Tables, the erasure stays pending instead. The erasure lists other handler projections as unchecked.
	OnForget func(ctx context.Context, tx pgx.Tx, subject string) error
}

// Handler says what events of one Go type do. Make it with [Handle].
type Handler struct {
	event reflect.Type
	run   func(ctx context.Context, tx pgx.Tx, payload any, r *eventstore.RecordedEvent) error
}

// Handle calls f for each event of type E. What f writes through tx commits together with the projection's place in
// the log, and f must touch nothing else, because it runs again when its batch is repeated. tx is committed by the
// runner: Commit and Rollback refuse, Begin gives a savepoint. An error, or a panic, takes back what the event has done;
// what becomes of it then is up to [Config].OnFailure.
//
// A handler must watch ctx, which ends after [Config].Timeout.
func Handle[E any](f func(ctx context.Context, tx pgx.Tx, e Event[E]) error) Handler {
	return Handler{
		event: reflect.TypeFor[E](),
		run: func(ctx context.Context, tx pgx.Tx, payload any, r *eventstore.RecordedEvent) error {
			e, err := typed[E](payload, r)
			if err != nil {
				return err
			}
			return f(ctx, tx, e)
		},
	}
}

// Attempt says how often the event that a handler was given with ctx has been tried, this time included: 1 for what has
// never failed. Attempts after a redrive go on counting. Runs that were rolled back for another event's sake do not count.
func Attempt(ctx context.Context) int { return consumer.Attempt(ctx) }

// Replaying reports whether the handler that received ctx works for an inactive version: one that is being built, or is
// kept for rollback. The active version has already processed the event. A projection's first version is active at once.
//
// During replay, enqueuing messages, sending commands and appending events with ctx succeed without doing anything. Their
// results have no token or version, so do not derive rows from them. Use Replaying to skip any other effect.
func Replaying(ctx context.Context) bool { return replay.Active(ctx) }

// Queue adds a statement to the handler's transaction without waiting for its result. The statements of many events then
// share one round trip. They run in order, and before any later use of tx. A statement that fails makes its event fail.
//
// The arguments are encoded later: do not change what they point to. Queue panics unless ctx is that of a handler.
func Queue(ctx context.Context, sql string, args ...any) {
	s := handlertx.From(ctx)
	if s == nil {
		panic("projection: Queue called outside a handler: pass the context that the handler received")
	}
	s.Queue(sql, slices.Clone(args))
}

// ConsumerRef implements [Named].
func (p Projection) ConsumerRef() consumer.Ref { return refFor(p.StoreSchema, p.Name, p.Version) }

// IsInline implements [Definition].
func (p Projection) IsInline() bool { return p.Inline }

// Catalog implements [Definition].
func (p Projection) Catalog() *eventstore.Catalog { return p.Events }

func (p Projection) define() (*definition, error) {
	faults := []error{checkName(p.Name, p.Version), p.checkTables()}
	h := &handlers{name: p.Name, store: p.ConsumerRef().Store, inline: p.Inline, byType: map[reflect.Type][]Handler{}}
	h.reads = &handlertx.Reads{Ref: registry.Ref(p.ConsumerRef()), Inline: p.Inline, Tables: len(p.Tables) > 0}
	for i, one := range p.Handlers {
		if one.run == nil {
			faults = append(faults, fmt.Errorf("field Handlers[%d]: is zero: make it with Handle", i))
			continue
		}
		h.byType[one.event] = append(h.byType[one.event], one)
	}
	var err error
	h.decoder, err = newDecoder(p.Events, h.byType, "Handlers")
	if err := errors.Join(append(faults, err)...); err != nil {
		return nil, err
	}
	if len(p.Tables) > 0 {
		h.schema = versions.Build{Ref: registry.Ref(p.ConsumerRef())}.Storage()
	}
	return &definition{
		ref: p.ConsumerRef(), inline: p.Inline, types: h.names, handled: h.handled, fingerprint: "handlers", applier: h, setup: p.Setup,
		segments: p.Segments, manual: p.ManualSwitch, tables: slices.Sorted(slices.Values(p.Tables)), bind: h.bind, onForget: p.OnForget,
	}, nil
}

type handlers struct {
	decoder
	name      string
	store     string // the schema of the event store
	byType    map[reflect.Type][]Handler
	inline    bool
	schema    string // empty without Tables
	replaying bool
	guard     *handlertx.Guard // nil until bound
	reads     *handlertx.Reads
}

// bind returns the applier of one build. An inactive build never passes the active one, so all its events are replays.
func (h *handlers) bind(b versions.Build, background *pgxpool.Pool) consumer.Applier {
	bound := *h
	bound.replaying, bound.guard = b.Role != versions.Active, &handlertx.Guard{Build: b, Pool: background}
	if h.schema != "" {
		bound.schema = b.Storage()
	}
	return &bound
}

// Relaxed: handlers may do what must not be lost, such as appending events.
func (h *handlers) Relaxed() bool { return false }

// Plan implements [consumer.Applier].
func (h *handlers) Plan(_ context.Context, events []eventstore.RecordedEvent) (consumer.Plan, error) {
	p := &handlerPlan{h: h, events: events, parts: make([]decoded, 0, len(events))}
	for i := range events {
		var err error
		if p.parts, err = h.decode(p.parts, events, i); err != nil {
			return nil, &consumer.EventError{Index: i, Err: err}
		}
	}
	return p, nil
}

type handlerPlan struct {
	consumer.Spans
	h      *handlers
	events []eventstore.RecordedEvent
	parts  []decoded
}

// Load implements [consumer.Plan].
func (p *handlerPlan) Load(*pgx.Batch) {}

// Apply implements [consumer.Plan].
func (p *handlerPlan) Apply(ctx context.Context, tx pgx.Tx, _ *pgx.Batch) (err error) {
	if p.h.replaying {
		ctx = replay.Mark(ctx)
	}
	if p.h.schema != "" {
		var restore func() error
		if restore, err = handlertx.Enter(ctx, tx, p.h.schema); err != nil {
			return err
		}
		if p.h.inline { // the transaction is the appender's
			defer func() { err = cmp.Or(err, restore()) }()
		}
	}
	if err = p.runTapped(ctx, tx, p.h.reads); p.h.guard != nil {
		err = p.h.guard.Check(ctx, tx, err)
	}
	return err
}

func (p *handlerPlan) runAll(ctx context.Context, tx pgx.Tx) error {
	session, ctx, guarded := handlertx.Open(ctx, tx, p.h.schema)
	hooks := service.TelemetryOf(ctx, tx, p.h.store)
	for _, part := range p.parts {
		session.Event = part.index
		ctx := hooks.WithBaggageOf(ctx, &p.events[part.index]) // rebuilds and inline projections have no span to carry it
		for _, one := range p.h.byType[reflect.TypeOf(part.payload)] {
			err := ctx.Err()
			if err == nil {
				err = p.run(ctx, guarded, one, part)
			}
			if session.Err() != nil { // the cause of err, possibly from an earlier event
				return session.Err()
			}
			if err == nil {
				err = consumer.CheckOpen(tx)
			}
			if err != nil {
				return &consumer.EventError{Index: part.index, Err: err}
			}
		}
	}
	session.Flush()
	return session.Err()
}

func (p *handlerPlan) run(ctx context.Context, tx pgx.Tx, one Handler, part decoded) (err error) {
	defer recovered("a handler of projection "+p.h.name, &err)
	return one.run(p.EventContext(ctx, part.index), tx, part.payload, part.event)
}
