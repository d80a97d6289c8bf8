package inbox

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/consumer"
	"github.com/daybook-go/daybook/internal/instrument"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/worker/service"
	"github.com/daybook-go/daybook/outbox"
)

// Message is what a handler gets: an event as it stands in the log of the publishing store, or a message of its own, which
// has no stream.
type Message = eventstore.OutboxMessage

// Handler says what a message does. What it writes through tx commits together with the inbox's mark, and it must touch
// nothing else, because it runs again when its transaction is repeated. tx is committed by the inbox: Commit and Rollback
// refuse, Begin gives a savepoint. An error, or a panic, sets aside everything of the message's partition key; the other
// keys go on. It must not rest longer than Config.Lease between two statements, and must watch ctx.
//
// Decode with [eventstore.Catalog.DecodeAll] to apply upcasters; m.Type is the stored name. Return its error: after
// [eventstore.ErrNewerVersion] the inbox waits for a process with newer code, without a dead letter.
type Handler func(ctx context.Context, tx pgx.Tx, m Message) error

// Attempt is which attempt at its message a handler makes, from 1, those before a redrive included.
func Attempt(ctx context.Context) int { return consumer.Attempt(ctx) }

// Inbox consumes a topic of a store that it has no access to. Any number of processes may run the same one: one of them
// subscribes and works, the others stand by. Safe for concurrent use, but Run only once at a time.
type Inbox struct {
	pool       *pgxpool.Pool
	subscriber message.Subscriber
	cfg        Config
	ref        consumer.Ref
	now        func() time.Time
	worker     *consumer.Worker
	state      state
	epochs     epochs // of the tenure in hand
	retained   retained
	life       service.Lifecycle
	db         atomic.Pointer[pgxpool.Pool]
}

// New checks its configuration; it touches neither database nor broker. The pool is that of the inbox's own database,
// which has been migrated with postgres.Migrate; running components share connections opened with its settings. The
// subscriber stays the caller's, who closes it. The errors of all faults are joined.
//
// With an [outbox.Broker] the inbox uses a durable consumer named after Config.Name and Config.Version.
func New(pool *pgxpool.Pool, subscriber message.Subscriber, cfg Config, handler Handler) (*Inbox, error) {
	f := &service.ConfigErrors{Prefix: "inbox: new: "}
	cfg.validate(f)
	f.Require(pool != nil, "pool is nil: pass the pool of the inbox's own database")
	f.Require(subscriber != nil, "subscriber is nil: pass a Watermill subscriber")
	f.Require(handler != nil, "handler is nil: pass what messages do")
	if err := f.Err(); err != nil {
		return nil, err
	}
	cfg = cfg.withDefaults()
	if broker, ok := subscriber.(outbox.Broker); ok {
		name := cfg.Name
		if cfg.Version > 1 {
			name = fmt.Sprintf("%s@v%d", name, cfg.Version)
		}
		subscriber = broker.Durable(name)
	}
	in := &Inbox{pool: pool, subscriber: subscriber, cfg: cfg, ref: cfg.ref(), now: time.Now}
	if cfg.Clock != nil {
		in.now = cfg.Clock
	}
	in.state.log = cfg.Logger.With("inbox", cfg.Name, "version", in.ref.Version, "topic", cfg.Topic)
	in.worker = consumer.New(consumer.Spec{
		Ref: in.ref, Partitions: cfg.Partitions, Applier: &applier{in: in, handle: handler},
		Destination: instrument.Destination{Name: cfg.Topic},
	}, source{in}, cfg.inner(pool))
	return in, nil
}

func (in *Inbox) sql(text string) string { return pgsql.Expand(text, in.ref.Store) }

// inner is the configuration of the worker.
func (c Config) inner(home *pgxpool.Pool) consumer.Config {
	return consumer.Config{
		Lease: c.Lease, BatchSize: c.BatchSize, Attempts: c.Attempts, RetryBase: c.RetryBase, RetryCap: c.RetryCap, Classify: c.classify,
		Timeout: cmp.Or(c.Timeout, consumer.DefaultTimeout), MaxParked: c.MaxParked, Clock: c.Clock, Logger: c.Logger, Observer: c.Observer, Home: home, Probe: c.probe,
	}
}

// Run works until ctx ends, and then returns nil within two seconds: a transaction in hand may finish for one second. It
// returns at once with a [*NotInstalledError] or [*ShapeError] when the tables of Daybook are missing, or the inbox has
// begun with another topic, mode or number of partitions; and with a [*ShutdownError] when a handler ignores the end of its
// context. A database or broker that is away is waited for.
func (in *Inbox) Run(ctx context.Context) error {
	return in.life.Run(ctx, "inbox: run: the inbox", in.pool, in.install, func(pool *service.Pool) error {
		defer in.retained.replace(nil)
		return consumer.Run(ctx, pool, in.worker)
	})
}

// source is an inbox as its worker reads it.
type source struct{ in *Inbox }

// Follow implements [consumer.Stream].
func (s source) Follow(ctx context.Context, f consumer.Follower) (consumer.Feed, error) {
	return s.in.open(ctx, f)
}

// ReadPage implements [consumer.Source]. There is no log to read.
func (s source) ReadPage(context.Context, eventstore.Position, eventstore.Filter, int) (eventstore.Page, error) {
	return eventstore.Page{}, errors.New("inbox: read: there is no access to the log")
}

// Wait implements [consumer.Source].
func (s source) Wait(ctx context.Context, _ eventstore.Position) error {
	<-ctx.Done()
	return ctx.Err()
}

// Begin implements [consumer.Beginner]: it lends the inbox the connections of the tenure.
func (s source) Begin(_ context.Context, db *pgxpool.Pool, _ consumer.Ref) (eventstore.Position, error) {
	s.in.db.Store(db)
	return eventstore.Position{}, nil
}

// Carries implements [consumer.NamedSource].
func (s source) Carries() string { return "topic " + s.in.cfg.Topic }

// CanResume implements [consumer.ResumableSource]: the record has the epochs too.
func (s source) CanResume(record string) bool {
	known, ok := parseRecord(s.Carries(), record)
	if ok {
		s.in.epochs = known
	}
	return ok
}

var _ consumer.Stream = source{}
