package inboxworker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/app/instrument"
	"github.com/daybook-go/daybook/internal/base/inner"
	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/consumer"
	"github.com/daybook-go/daybook/internal/worker/parking"
	"github.com/daybook-go/daybook/internal/worker/registry"
	"github.com/daybook-go/daybook/internal/worker/service"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/outbox/inbox"
)

// Inbox consumes a topic without access to the publishing store. Any number of processes may run the same inbox. Only
// the process that holds the lease subscribes, and the others stand by. An Inbox is safe for concurrent use, but only
// one call of Run may be active.
type Inbox struct {
	pool       *pgxpool.Pool
	subscriber message.Subscriber
	handler    inbox.Handler
	cfg        inbox.Config
	ref        consumer.Ref
	owner      parking.Owner // ref in the form that package parking takes
	now        func() time.Time
	worker     *consumer.Worker
	state      state
	epochs     registry.Epochs // used only by the worker's goroutine
	retained   retained
	life       service.Lifecycle
	db         atomic.Pointer[pgxpool.Pool]
}

// New returns an inbox that passes the messages of cfg.Topic to handler. It does not connect. The error lists all
// invalid arguments.
//
// pool belongs to the inbox's own database, which must be migrated with postgres.Migrate. Running components share
// connections opened with its settings. The caller closes subscriber.
//
// With an [outbox.Broker], also behind a wrapper, the inbox uses a durable consumer named after Config.Name and
// Config.Version. Any other subscriber must have its own durable queue, consumer or group, shared by the inbox's
// processes. Otherwise the broker drops messages while no process is subscribed.
func New(pool *pgxpool.Pool, subscriber message.Subscriber, cfg inbox.Config, handler inbox.Handler) (*Inbox, error) {
	return newProbed(pool, subscriber, cfg, handler, nil)
}

// newProbed is [New] with a function that the worker calls at named points, for crash tests.
func newProbed(pool *pgxpool.Pool, subscriber message.Subscriber, cfg inbox.Config, handler inbox.Handler, probe func(point string)) (*Inbox, error) {
	f := &service.ConfigErrors{Prefix: "inbox: new: "}
	validateConfig(cfg, f)
	f.Require(pool != nil, "pool is nil: pass the pool of the inbox's own database")
	f.Require(subscriber != nil, "subscriber is nil: pass a Watermill subscriber")
	f.Require(handler != nil, "handler is nil: pass the function that processes messages")
	if err := f.Err(); err != nil {
		return nil, err
	}
	cfg = withDefaults(cfg)
	durable := cfg.Name
	if cfg.Version > 1 {
		durable = fmt.Sprintf("%s@v%d", durable, cfg.Version)
	}
	if broker, ok := subscriber.(outbox.Broker); ok {
		subscriber = broker.Durable(durable)
	}
	ref := consumer.Ref{Store: cfg.Schema, Name: cfg.Name, Version: cfg.Version}
	in := &Inbox{pool: pool, subscriber: subscriber, handler: handler, cfg: cfg, ref: ref, owner: parking.OwnerOf(registry.Ref(ref)), now: time.Now}
	if cfg.Clock != nil {
		in.now = cfg.Clock
	}
	in.state.log = cfg.Logger.With("inbox", cfg.Name, "version", in.ref.Version, "topic", cfg.Topic)
	in.state.broker.OnChange = in.state.logBroker
	in.state.broker.Durable = durable
	in.worker = consumer.New(consumer.Spec{
		Ref: in.ref, Partitions: cfg.Partitions, Applier: applier{in}, Obstacle: in.obstacle,
		Destination: instrument.Destination{Name: cfg.Topic},
	}, source{in}, workerConfig(cfg, pool, probe))
	return in, nil
}

// Public returns the inbox as applications see it.
func (in *Inbox) Public() *inbox.Inbox {
	public := new(inbox.Inbox)
	*inner.Of(public) = in
	return public
}

func (in *Inbox) sql(text string) string { return pgsql.Expand(text, in.ref.Store) }

func workerConfig(c inbox.Config, home *pgxpool.Pool, probe func(point string)) consumer.Config {
	return consumer.Config{
		Lease: c.Lease, BatchSize: c.BatchSize, Attempts: c.Attempts, RetryBase: c.RetryBase, RetryCap: c.RetryCap, Classify: classifier(c.Classify),
		Timeout: cmp.Or(c.Timeout, consumer.DefaultTimeout), MaxParked: c.MaxParked, Clock: c.Clock, Logger: c.Logger, Observer: c.Observer, Home: home, Probe: probe,
	}
}

// A changed topic or a message of an unknown epoch stops consumption, and [Inbox.Health] gives the remedy.
func (in *Inbox) Run(ctx context.Context) error {
	return in.life.Run(ctx, "inbox: run: the inbox", in.pool, in.install, func(pool *service.Pool) error {
		defer in.retained.replace(nil)
		return consumer.Run(ctx, pool, in.worker)
	})
}

// source adapts an Inbox to the interfaces through which its worker reads.
type source struct{ in *Inbox }

var _ consumer.Stream = source{}

// Follow implements [consumer.Stream].
func (s source) Follow(ctx context.Context, f consumer.Follower) (consumer.Feed, error) {
	return s.in.openFeed(ctx, f)
}

// ReadPage implements [consumer.Source]. There is no log to read.
func (s source) ReadPage(context.Context, eventstore.Position, eventstore.Filter, int) (protocol.Page, error) {
	return protocol.Page{}, errors.New("inbox: read: there is no access to the log")
}

// Wait implements [consumer.Source].
func (s source) Wait(ctx context.Context, _ eventstore.Position) error {
	<-ctx.Done()
	return ctx.Err()
}

// Begin implements [consumer.Beginner]. It records the pool that the feed uses in this lease term.
func (s source) Begin(_ context.Context, db *pgxpool.Pool, _ consumer.Ref) (eventstore.Position, error) {
	s.in.db.Store(db)
	return eventstore.Position{}, nil
}

// Carries implements [consumer.NamedSource].
func (s source) Carries() string { return registry.TopicSource(s.in.cfg.Topic) }

// CanResume implements [consumer.ResumableSource]. It also loads the epochs from the source record.
func (s source) CanResume(record string) bool {
	known, ok := registry.ParseEpochs(s.Carries(), record)
	if ok {
		s.in.epochs = known
	}
	return ok
}

// shapeOf describes the settings that must not change after the inbox is registered. The text is stored and compared.
func shapeOf(c inbox.Config) string {
	mode := "chain"
	if c.Mode == inbox.Latest {
		mode = "latest"
	}
	return fmt.Sprintf("%s, %d partitions", mode, c.Partitions)
}

// install registers the inbox, or checks that it matches its existing registration. It creates no tables.
func (in *Inbox) install(ctx context.Context, db *pgxpool.Pool) error {
	missing, err := pgsql.MissingTable(ctx, db, in.cfg.Schema, "inbox_versions")
	if err != nil {
		return fmt.Errorf("inbox: check %s: %w", in.ref, err)
	}
	if missing != "" {
		return &NotInstalledError{Inbox: in.ref.Name, Schema: in.cfg.Schema}
	}
	want := registry.Spec{Kind: registry.Inbox, Fingerprint: shapeOf(in.cfg), Segments: 1, Partitions: in.cfg.Partitions}
	have, err := registry.Ensure(ctx, db, registry.Ref(in.ref), want)
	if err != nil {
		return fmt.Errorf("inbox: register %s: %w", in.ref, err)
	}
	if have.Kind != registry.Inbox || have.Fingerprint != want.Fingerprint {
		return &inbox.ShapeError{Inbox: in.ref.Name, Version: in.ref.Version, Have: string(have.Kind) + ": " + have.Fingerprint, Want: string(want.Kind) + ": " + want.Fingerprint}
	}
	return nil
}
