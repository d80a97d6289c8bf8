package outbox

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/consumer"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/worker/lease"
	"github.com/daybook-go/daybook/internal/worker/registry"
	"github.com/daybook-go/daybook/internal/worker/service"
)

// The relay's rows in the store. The functions that clean the outbox know them.
const (
	relayName    = "outbox-relay"
	relayVersion = 2
)

// segments is into how many ranges of partitions the relays of a store divide them; a store of fewer partitions has fewer.
const segments = 4

// Relay publishes the outbox of a store: every message, in the order of the log within each partition and topic, at
// least once. Run it in as many processes as you like: they share the partitions, in four ranges, so that up to four
// publish and the others wait to take over. Who joins or leaves is noticed within a third of the lease; who dies, when
// its lease has run out.
//
// What it waits for, it waits for without end: a broker that is away holds everything, and Health says so; nobody's
// attempts are used up. A message that was refused is tried again before the next of its partition. One that is refused for
// its own sake (see Config.Classify) is set aside, and with it what follows of its topic and partition key; everything else
// goes on. It is tried again after a pause and, after Config.Attempts, when an operator says so; it, and what is queued
// behind it, is then published in order. In their places skip markers keep the chain whole ([KindSkip]). No transaction is
// open while the broker is spoken to.
//
// When a relay dies, or stands still for longer than its lease, another publishes again what may not have arrived: the
// same ids, headers and bytes, so that consumers can tell. Before each page a relay makes sure that its lease holds; nothing
// can stop a frozen one from publishing what it had in hand: a [Subscription] drops it, a plain subscriber may see an old
// message late.
//
// A message counts as sent when Publish returns nil. What a publisher that does not confirm loses, a [Subscription]
// notices and reads from the outbox; others never get it. See the package's documentation.
//
// A Relay is safe for concurrent use, but Run only once at a time.
type Relay struct {
	pool      *pgxpool.Pool
	rows      Rows
	publisher message.Publisher
	cfg       Config
	ref       registry.Ref
	member    *lease.Member
	segments  []*segment
	workers   []*lease.Worker // of the segments
	log       *slog.Logger
	life      service.Lifecycle
	tail      *tail // of this Run
	took      takenTopics
}

// segment is a range of partitions, as the process works on it while it owns it.
type segment struct {
	*Relay
	number int
	worker *lease.Worker
	watch  *watch // of the publisher

	mu      sync.Mutex
	trouble *PublishError // what the broker did not take; nil when all is well
	since   time.Time     // when that began
}

// NewRelay checks the configuration; it touches neither database nor broker. Running components made from pool share
// a bounded set of connections with its settings. The publisher stays the caller's, who closes it after Run has returned. The
// errors of all faults are joined.
func NewRelay(pool *pgxpool.Pool, rows Rows, publisher message.Publisher, cfg Config) (*Relay, error) {
	f := &service.ConfigErrors{Prefix: "outbox: new relay: "}
	f.Require(pool != nil, "pool is nil: pass the pool of the store's database")
	f.Require(rows != nil, "rows is nil: pass the store's Outbox")
	f.Require(publisher != nil, "publisher is nil: pass a Watermill publisher")
	cfg.validate(f)
	if err := f.Err(); err != nil {
		return nil, err
	}
	if p, ok := publisher.(interface {
		Classify(error) eventstore.FailureKind
	}); ok && cfg.Classify == nil {
		cfg.Classify = p.Classify
	}
	cfg = cfg.withDefaults()
	r := &Relay{
		pool: pool, rows: rows, cfg: cfg, publisher: slots{publisher, make(chan struct{}, cfg.Lanes)},
		ref: registry.Ref{Store: rows.Schema(), Name: relayName, Version: relayVersion},
	}
	r.log = r.cfg.Logger.With("schema", rows.Schema())
	shared := r.cfg.leaseConfig().WithDefaults() // one retry budget and log limit for all segments
	for number := range min(segments, rows.Partitions()) {
		s := &segment{Relay: r, number: number, watch: &watch{log: r.log, limit: r.cfg.late}}
		s.worker = lease.NewWorker(lease.Spec{Ref: r.ref, Segment: number, Run: s.publishOutbox}, shared)
		r.segments, r.workers = append(r.segments, s), append(r.workers, s.worker)
	}
	r.member = lease.Balance(r.workers...)
	return r, nil
}

// slots bounds how many messages of a process are on their way to the broker at once.
type slots struct {
	message.Publisher
	free chan struct{}
}

// Publish waits for a slot, as long as the message's context lasts.
func (s slots) Publish(topic string, messages ...*message.Message) error {
	ctx := messages[0].Context()
	select {
	case s.free <- struct{}{}:
	case <-ctx.Done():
		return ctx.Err()
	}
	defer func() { <-s.free }()
	return s.Publisher.Publish(topic, messages...)
}

// Run publishes until ctx ends, and then returns nil within two seconds: a page in hand may finish for one second. The
// context of messages ends with it. Run returns at once with a [*NotInstalledError] when the store lacks the outbox's
// tables, and with a [*ShutdownError] when the publisher does not return in time. A database or broker that is away is
// waited for. When the log is not the one that was published before, the relay stops, leaves its partitions to others,
// and Health says what to do.
func (r *Relay) Run(ctx context.Context) error {
	return r.life.Run(ctx, "outbox: run: the relay", r.pool, r.register, func(pool *service.Pool) error {
		r.tail = newTail(ctx, r.rows, r.cfg.BatchSize)
		defer r.tail.close()
		return shutDown(consumer.NewShutdownError(lease.Run(ctx, pool, r.workers...)))
	})
}

// forget ends what troubled the segment, without claiming that the broker is well again.
func (s *segment) forget() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.trouble = nil
}

// register makes the relay's rows, which the first relay of a store does.
func (r *Relay) register(ctx context.Context, db *pgxpool.Pool) error {
	if err := r.installed(ctx, db); err != nil {
		return err
	}
	stored, err := registry.Lookup(ctx, db, r.ref)
	if err == nil && stored.Kind == "" {
		err = pgx.BeginTxFunc(ctx, db, pgx.TxOptions{IsoLevel: pgx.ReadCommitted}, func(tx pgx.Tx) error {
			if _, err := tx.Exec(ctx, r.sql(lockRelaySQL)); err != nil {
				return err
			}
			var cleaned int64
			if err := tx.QueryRow(ctx, r.sql(`SELECT outbox_cleaned FROM {schema}.store`)).Scan(&cleaned); err != nil {
				return err
			}
			return registry.Register(ctx, tx, r.ref, registry.Spec{Kind: "relay", Segments: segments, Start: eventstore.PositionAt(cleaned)})
		})
	}
	if err != nil {
		return fmt.Errorf("outbox: run: register the relay: %w", err)
	}
	return nil
}

func (r *Relay) sql(text string) string { return pgsql.Expand(text, r.ref.Store) }

// publishOutbox publishes for one lease term.
func (s *segment) publishOutbox(t *lease.Term) error {
	var background sync.WaitGroup
	defer background.Wait()
	ctx, stop := context.WithCancel(t.Held)
	defer stop()
	l, err := s.begin(ctx, t)
	if err != nil {
		return err
	}
	defer s.forget() // whoever publishes next has troubles of its own
	defer l.end()
	if s.number == 0 { // one process at a time cleans
		background.Go(func() { s.clean(ctx) })
	}
	for {
		err := l.step(ctx)
		if ctx.Err() != nil { // what is published and not saved need not be repeated by the next
			return errors.Join(ctx.Err(), l.commit())
		}
		if err != nil {
			return err
		}
	}
}

// The cleaning of a store without a relay holds the same lock: the first relay begins behind what is gone.
const lockRelaySQL = `SELECT pg_advisory_xact_lock(hashtextextended('daybook relay ' || '{schema}.outbox_tails'::regclass::oid, 0))`
