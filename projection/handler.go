package projection

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"reflect"
	"slices"
	"sync/atomic"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/keydetail"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/replay"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/projection/handlertx"
	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/store/callertx"
	"github.com/daybook-go/daybook/internal/worker/consumer"
	"github.com/daybook-go/daybook/internal/worker/registry"
	"github.com/daybook-go/daybook/internal/worker/service"
)

// Projection defines a read model whose handlers run your own SQL on your own tables. Use it when a [View], with its
// one row per key, does not fit. Do not modify a Projection after first use.
//
// Handlers run one at a time in log order, except with several Segments or in an inline projection, where concurrent
// appends run them concurrently.
type Projection struct {
	// Name and Version identify the projection. A new version starts at the beginning of the log.
	Name    string
	Version int
	// Events is the catalog that contains the event types of the handlers.
	Events *eventstore.Catalog
	// Handlers lists the functions that apply events. Events of other types are skipped.
	Handlers []Handler
	// Tables names the tables that each version gets its own copy of, so that it can be built beside the active
	// version. Setup and the handlers refer to them without a schema name. They are stored in the schema
	// <Name>_v<Version>. Readers use the SQL views readmodels.<table>, which show the active version.
	Tables []string
	// ForeignTables must be set if Tables is empty. It declares that the handlers write only tables that you clean
	// yourself, or none. Such a projection cannot be rebuilt, so it keeps the rows of a deleted stream. The Setup of a new
	// version must create new tables or clear the old ones. Otherwise that version stops instead of counting events twice.
	ForeignTables bool
	// Loads says which state of a stream the handlers read. The default is [AtEvent]. Inline handlers read the present.
	Loads LoadTime
	// Reads names the other projections that the handlers read. Those may be ahead or behind, so a row that depends on them
	// can change in a rebuild. A read of any other stops the projection, unless both are inline.
	Reads []string
	// Effects says whether the events that precede the projection's installation have effects. App.Migrate requires it of
	// a new projection if there are such events.
	Effects Start
	// Setup creates the tables. App.Migrate runs it in the transaction that registers this version, after creating the
	// schema readmodels. With Tables it also runs for each rebuild.
	Setup func(ctx context.Context, tx pgx.Tx) error
	// Global declares that the projection is about all tenants, in a store with tenants. Its tables then need no column
	// "tenant", and its handlers read the rows of all tenants, in all read models. Otherwise each table and each unique
	// key must have that column, and a handler sees only the rows of its event's tenant.
	Global bool
	// Inline makes the handlers run in the transaction of each append instead of in the background. An error or a panic
	// fails the append. The handlers miss events that are appended without them, such as by a manual INSERT, so install
	// the projection before the first event of its types.
	Inline bool
	// StoreSchema is the schema of the event store. Default "daybook".
	StoreSchema string
	// Segments is the number of workers that share the partitions. With more than one, handlers run concurrently and
	// events are ordered only within a partition key. Zero keeps the stored number, which starts at 1.
	// Segments commit separately, so readers can see a part of an append.
	Segments int
	// FromLog makes the projection read the log although its App consumes a topic; see [View.FromLog].
	FromLog bool
	// ManualSwitch keeps a new version inactive until an operator switches to it.
	ManualSwitch bool
	// OnForget removes the personal data of a forgotten subject from the tables. The App calls it for every erasure
	// and retries it until it succeeds. It must follow the rules of [Handle]. Events that are handled afterwards carry
	// erased values. With tenants, the subject is one of eventstore.MetadataFrom(ctx).Tenant. If it runs no statement
	// although the handlers have seen personal values, erasures list the projection as unchecked, as a guess.
	//
	// Without OnForget, the projection is rebuilt if it reads the subject's event types, or reads a read model that
	// does. If such a projection is inline or has no Tables, the erasure stays pending instead. The erasure lists all
	// other handler projections as unchecked.
	OnForget func(ctx context.Context, tx pgx.Tx, subject string) error
}

// Handler applies the events of one Go type to a [Projection]. Create one with [Handle].
type Handler struct {
	event reflect.Type
	run   func(ctx context.Context, tx pgx.Tx, payload any, r *eventstore.RecordedEvent) error
}

// Handle returns a handler that calls f for each event of type E. The writes that f makes through tx commit together
// with the projection's checkpoint. f must have no other effects, because it runs again when its batch is retried.
//
// The runner commits tx, so its Commit and Rollback methods return an error; Begin creates a savepoint. If f returns an
// error or panics, its writes for that event are rolled back and [Config.OnFailure] applies.
//
// f must honor ctx, which is canceled after [Config.Timeout]. A handler that runs longer loses its transaction.
func Handle[E any](f func(ctx context.Context, tx pgx.Tx, e Event[E]) error) Handler {
	return Handler{
		event: reflect.TypeFor[E](),
		run: func(ctx context.Context, tx pgx.Tx, payload any, r *eventstore.RecordedEvent) error {
			return f(ctx, tx, typed[E](&decoded{event: r, payload: payload}))
		},
	}
}

// Attempt returns the attempt number of the event whose handler received ctx, starting at 1. The count continues after
// a redrive. Runs that were rolled back because another event failed do not count.
func Attempt(ctx context.Context) int { return consumer.Attempt(ctx) }

// Replaying reports whether the handler that received ctx runs for an inactive version, which is being built or is
// retained for rollback. The active version has then already processed the event. A projection's first version is
// active from the start. Replaying also reports true for an imported or moved event, which has had its effects in
// another store, and for an event that precedes a projection with [FromNow].
//
// During a replay, calls that use ctx to enqueue messages, send commands or append events succeed without doing
// anything. Their results have no token or version, so do not derive rows from them. Use Replaying to skip any other
// effect.
func Replaying(ctx context.Context) bool { return replay.Active(ctx) }

// Queue adds a statement to the handler's transaction without waiting for its result, so that the statements of many
// events share one round trip. Queued statements run in order, and before any later use of the transaction. If a
// statement fails, the event that queued it fails.
//
// Queue copies its arguments, so the handler may reuse a map or a buffer. It panics unless ctx is a handler's context.
func Queue(ctx context.Context, sql string, args ...any) {
	s := handlertx.From(ctx)
	if s == nil {
		panic("projection: Queue called outside a handler: pass the context that the handler received")
	}
	s.QueueCopies(sql, args)
}

// ConsumerRef implements [Named].
func (p Projection) ConsumerRef() consumer.Ref { return refFor(p.StoreSchema, p.Name, p.Version) }

// IsInline implements [Definition].
func (p Projection) IsInline() bool { return p.Inline }

// Catalog implements [Definition].
func (p Projection) Catalog() *eventstore.Catalog { return p.Events }

func (p Projection) define() (*definition, error) {
	declared, err := p.declare()
	errs := []error{checkName(p.Name, p.Version), p.checkTables(), err}
	h := &handlers{name: p.Name, store: p.ConsumerRef().Store, inline: p.Inline, global: p.Global, byType: map[reflect.Type][]Handler{}}
	h.reads = &handlertx.Reads{Ref: registry.Ref(p.ConsumerRef()), Inline: p.Inline, Tables: len(p.Tables) > 0, Declared: p.Reads}
	h.declarations, h.epoch = declared, new(atomic.Pointer[uuid.UUID])
	for i, handler := range p.Handlers {
		if handler.run == nil {
			errs = append(errs, fmt.Errorf("field Handlers[%d]: is zero: make it with Handle", i))
			continue
		}
		h.byType[handler.event] = append(h.byType[handler.event], handler)
	}
	h.decoder, err = newDecoder(p.Events, h.byType, "Handlers")
	if err := errors.Join(append(errs, err)...); err != nil {
		return nil, err
	}
	if len(p.Tables) > 0 {
		h.schema = versions.Build{Ref: registry.Ref(p.ConsumerRef())}.Storage()
	}
	return &definition{
		ref: p.ConsumerRef(), inline: p.Inline, types: h.names, handled: h.handled, fingerprint: versions.Handlers, applier: h, setup: p.Setup,
		segments: p.Segments, fromLog: p.FromLog, manual: p.ManualSwitch, tables: slices.Sorted(slices.Values(p.Tables)), bind: h.bind, onForget: p.OnForget,
		panics: new(panicLog), declarations: declared,
	}, nil
}

// handlers implements [consumer.Applier] for a [Projection].
type handlers struct {
	decoder
	name      string
	store     string // the schema of the event store
	byType    map[reflect.Type][]Handler
	inline    bool
	schema    string // empty without Tables
	global    bool
	replaying bool
	guard     *handlertx.Guard // nil until bound
	reads     *handlertx.Reads

	declarations
	history int64                      // see declarations.effectsAfter
	epoch   *atomic.Pointer[uuid.UUID] // of the store; see handlerPlan.Load
}

// bind returns the applier of one build. An inactive build never overtakes the active one, so the active version has
// already handled every event that it sees, and [Replaying] reports true.
func (h *handlers) bind(b versions.Build, background *pgxpool.Pool) consumer.Applier {
	bound := *h
	bound.replaying, bound.guard = b.Role != versions.Active, &handlertx.Guard{Build: b, Pool: background}
	bound.history, bound.epoch = h.effectsAfter(b), new(atomic.Pointer[uuid.UUID])
	if h.schema != "" {
		bound.schema = b.Storage()
	}
	return &bound
}

// tag returns the tag of a session in schema. A statement that was planned for one tenant cannot serve a global projection.
func (h *handlers) tag(schema string) string {
	if h.global {
		return "global " + schema
	}
	return schema
}

// Relaxed returns false: commits must be durable, because handlers may append events or enqueue messages.
func (h *handlers) Relaxed() bool { return false }

func (h *handlers) Plan(_ context.Context, events []eventstore.RecordedEvent) (consumer.Plan, error) {
	events = replay.Through(events, h.history)
	p := &handlerPlan{h: h, events: events, parts: make([]decoded, 0, len(events))}
	for i := range events {
		var err error
		if p.parts, err = h.decode(p.parts, events, i); err != nil {
			return nil, &consumer.EventError{Index: i, Err: err}
		}
	}
	return p, nil
}

// handlerPlan is the [consumer.Plan] that runs the handlers for one batch.
type handlerPlan struct {
	consumer.Spans
	h      *handlers
	events []eventstore.RecordedEvent
	parts  []decoded
}

func (p *handlerPlan) Apply(ctx context.Context, tx pgx.Tx, _ *pgx.Batch) (err error) {
	if p.h.replaying {
		ctx = replay.Mark(ctx)
	}
	if p.h.schema != "" {
		var restore func() error
		if restore, err = handlertx.Enter(ctx, tx, p.h.store, p.h.schema, !p.h.global); err != nil {
			return err
		}
		if p.h.inline { // the caller of the append continues to use tx
			defer func() { err = cmp.Or(err, restore()) }()
		}
	}
	if err = p.runTapped(ctx, tx); p.h.guard != nil {
		err = p.h.guard.Check(ctx, tx, err)
	}
	return err
}

// runAll calls the handlers for every event, and sends the statements that they queued.
func (p *handlerPlan) runAll(ctx context.Context, tx pgx.Tx) error {
	session, ctx, guarded := handlertx.Open(ctx, tx, p.h.tag(p.h.schema))
	hooks := service.TelemetryOf(ctx, tx, p.h.store)
	var attempt *keydetail.Attempt
	own := callertx.FromPgx(guarded)
	for i, part := range p.parts {
		session.Event, session.Moved = part.index, tenancy.Moved(&part.event.EventData)
		session.Handle(part.event, p.h.inline, p.h.past())
		session.Confine(handlertx.Scope{Tenant: tenancy.Of(&part.event.EventData), Global: p.h.global})
		ctx := hooks.WithBaggageOf(ctx, &p.events[part.index]) // take the baggage from the event, because rebuilds and inline projections have no span for it
		if ctx = tenancy.AsWorker(ctx, tenancy.Of(&part.event.EventData)); session.Moved {
			ctx = replay.Mark(ctx)
		}
		if !p.h.inline && !p.h.replaying { // a write outside the transaction must not be repeated with the batch
			if i == 0 || p.parts[i-1].index != part.index {
				attempt = p.newAttempt(&p.events[part.index])
				attempt.Guard(own)
			}
			ctx = keydetail.WithAttempt(ctx, attempt)
		}
		for _, handler := range p.h.byType[reflect.TypeOf(part.payload)] {
			err := ctx.Err()
			if err == nil {
				err = p.run(ctx, guarded, handler, part)
			}
			if session.Err() != nil { // a failed queued statement, possibly of an earlier event, is the real cause of err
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
	session.Release() // an inline projection shares its transaction
	return session.Err()
}

// newAttempt returns the attempt that gives keys to the writes of an event's handlers.
func (p *handlerPlan) newAttempt(e *eventstore.RecordedEvent) *keydetail.Attempt {
	return keydetail.NewAttempt(p.h.name, slog.Default(), func() string { return fmt.Sprintf("projection %q %s", p.h.name, e.ID) })
}

func (p *handlerPlan) run(ctx context.Context, tx pgx.Tx, handler Handler, part decoded) (err error) {
	defer consumer.Recover(&err, "projection: a handler of projection ", p.h.name)
	return handler.run(p.EventContext(ctx, part.index), tx, part.payload, part.event)
}
