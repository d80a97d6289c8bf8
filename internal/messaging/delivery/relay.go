package delivery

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
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/command/ability"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/consumer"
	"github.com/daybook-go/daybook/internal/worker/lease"
	"github.com/daybook-go/daybook/internal/worker/registry"
	"github.com/daybook-go/daybook/internal/worker/service"
	"github.com/daybook-go/daybook/outbox"
)

// The relay's name and version in the table consumers. The SQL functions that clean the outbox depend on them.
const (
	relayName    = "outbox-relay"
	relayVersion = 2
)

// segmentCount is the number of segments into which relays divide the partitions, unless the store has fewer
// partitions.
const segmentCount = 4

// Relay publishes the outbox of a store to a broker. It publishes every message at least once, in log order within each
// topic and partition. It never holds a transaction open while it calls the broker.
//
// Run a Relay in any number of processes. They share the partitions in four segments, each owned by one relay under a
// lease. So up to four relays publish, and the others stand by. Segments are rebalanced within a third of the lease
// when a relay starts or stops, and after the lease expires when a relay crashes.
//
// # Broker failures
//
// During a broker outage the relay waits indefinitely and reports it in [Relay.Health]. An outage uses up no attempts.
// A failed message is retried before the next message of its topic and partition.
//
// If the broker rejects a particular message (see [Config.Classify]), the relay blocks that message's topic and
// partition key, and other keys continue. It publishes a skip marker ([outbox.KindSkip]) in place of each blocked
// message. The rejected message is retried with backoff. After [Config.Attempts] the key is parked until an operator
// redrives or discards the dead letter. The key's messages are then published in order.
//
// A [Subscription] does not wait for blocked messages, but reads them from the outbox. A plain Watermill subscriber
// receives them late, with [outbox.HeaderRedriven], and never receives a discarded message.
//
// # Duplicates
//
// When a relay crashes or is frozen for longer than its lease, its successor republishes the messages after the
// checkpoint. They have the same IDs, headers and payloads, so consumers can detect duplicates.
//
// A relay checks its lease before each page, and a replaced relay cannot move the checkpoint. A frozen relay can still
// publish its current page when it resumes. A Subscription drops those messages, but a plain subscriber may see an old
// message late.
//
// # Other Watermill publishers
//
// A message counts as sent when Publish returns nil. If the broker loses it afterwards, only a Subscription recovers
// it. A [outbox.Broker] waits for confirmation. Configure other publishers as follows (as of Watermill 1.5):
//
//   - Kafka: set Producer.RequiredAcks to sarama.WaitForAll; the default waits for one broker. Set Producer.Idempotent,
//     and Net.MaxOpenRequests to 1, so that retries keep their order.
//   - AMQP: set Publish.ConfirmDelivery, which is off by default.
//   - NATS: use JetStream, because core NATS never confirms. An event has the same UUID on every topic, so with
//     TrackMsgId two topics must not share a stream.
//   - Go channel: set BlockPublishUntilSubscriberAck, which also keeps the order. A slow subscriber, such as a handler
//     of [outbox.Live], then delays the relay.
//
// Pass [outbox.PartitionKey] to the marshaler so that the broker keeps each partition in order. Give the publisher a
// timeout, or make it honor the message's context. A call of Publish that never returns stops publishing and prevents a
// clean shutdown.
//
// A Relay is safe for concurrent use, but only one call of Run may be active at a time.
type Relay struct {
	pool      *pgxpool.Pool
	rows      Rows
	publisher message.Publisher
	brokers   relayBrokers
	cfg       Config
	ref       registry.Ref
	member    *lease.Member
	segments  []*segment
	workers   []*lease.Worker // one per segment
	log       *slog.Logger
	speedups  ability.Collector
	life      service.Lifecycle
	shared    *sharedReader // set by Run
	accepted  acceptTimes
}

// segment is a range of partitions that the relay publishes while it holds the segment's lease.
type segment struct {
	*Relay
	number   int
	worker   *lease.Worker
	watchdog *watchdog

	mu          sync.Mutex
	outageErr   *outbox.PublishError // the latest error of the current outage, or nil
	outageSince time.Time
}

// NewRelay returns a relay that publishes rows, usually store.Outbox(), through publisher. It validates its arguments
// and reports all problems together, without accessing the database or the broker.
//
// Running components created from pool share a bounded set of connections with its settings. The caller closes the
// publisher after Run has returned.
func NewRelay(pool *pgxpool.Pool, rows Rows, publisher message.Publisher, cfg Config) (*Relay, error) {
	f := &service.ConfigErrors{Prefix: "outbox: new relay: "}
	cfg.validate(f)
	if err := f.Err(); err != nil {
		return nil, err
	}
	brokers := newRelayBrokers(publisher, cfg.Classify)
	limited := newLimitedPublisher(publisher, cfg.Lanes, brokers.common.lanes)
	cfg.Lanes = limited.lanes
	cfg = cfg.withDefaults()
	r := &Relay{
		pool: pool, rows: rows, cfg: cfg, publisher: limited, brokers: brokers, accepted: acceptTimes{router: brokers.router},
		ref: registry.Ref{Store: rows.Schema(), Name: relayName, Version: relayVersion},
	}
	for _, off := range brokers.common.off {
		r.speedups.Add(off)
	}
	r.log = r.cfg.Logger.With("schema", rows.Schema())
	shared := r.cfg.leaseConfig().WithDefaults() // one retry budget and log limit for all segments
	for number := range min(segmentCount, rows.Partitions()) {
		s := &segment{Relay: r, number: number, watchdog: &watchdog{log: r.log, limit: r.cfg.slowCallLimit, timeout: brokers.common.timeout}}
		s.worker = lease.NewWorker(lease.Spec{Ref: r.ref, Segment: number, Run: s.publishOutbox, Obstacle: s.obstacle}, shared)
		r.segments, r.workers = append(r.segments, s), append(r.workers, s.worker)
	}
	r.member = lease.Balance(r.workers...)
	return r, nil
}

// Run publishes until ctx ends, and then returns nil within two seconds. The current page gets one second to finish
// before the context of its messages is canceled. Run waits out outages of the database and the broker.
//
// Run returns a [*outbox.NotInstalledError] at once if the outbox tables are missing, and a [*outbox.ShutdownError] if
// the publisher does not return in time. If the log's history has changed, for example by a restore, the relay stops
// publishing and releases its segments. [Relay.Health] then gives the remedy.
func (r *Relay) Run(ctx context.Context) error {
	r.speedups.Start(r.cfg.Logger)
	ctx = tenancy.WholeLog(ctx)
	return r.life.Run(ctx, "outbox: run: the relay", r.pool, r.register, func(pool *service.Pool) error {
		defer pool.Reporter(r.ref.Store).AddSpeedups(&r.speedups)()
		r.shared = newSharedReader(ctx, r.rows, r.cfg.BatchSize)
		defer r.shared.close()
		return wrapShutdown(consumer.NewShutdownError(lease.Run(ctx, pool, r.workers...)))
	})
}

// register creates the relay's consumer and segment rows if they do not exist.
func (r *Relay) register(ctx context.Context, db *pgxpool.Pool) error {
	if err := r.checkInstalled(ctx, db); err != nil {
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
			return registry.Register(ctx, tx, r.ref, registry.Spec{Kind: registry.Relay, Segments: segmentCount, Start: eventstore.PositionAt(cleaned)})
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
	l, err := s.newPublishLoop(ctx, t)
	if err != nil {
		return err
	}
	defer s.clearOutage() // the next lease term starts without a recorded outage
	defer l.close()
	if s.number == 0 { // only the owner of segment 0 runs cleanup
		background.Go(func() { s.clean(ctx, t.Pool) })
	}
	for {
		err := l.step(ctx)
		if ctx.Err() != nil { // commit, so that the next owner does not republish
			return errors.Join(ctx.Err(), l.commit())
		}
		if err != nil {
			return err
		}
		if l.uncommitted == 0 {
			t.SetIdle()
		}
	}
}

// lockRelaySQL takes the advisory lock that cleanup holds while no relay is registered. Cleanup therefore cannot remove
// messages while the first relay reads its start position.
const lockRelaySQL = `SELECT pg_advisory_xact_lock(hashtextextended('daybook relay ' || '{schema}.outbox_tails'::regclass::oid, 0))`

// clean runs outbox cleanup periodically until ctx ends. The first run is immediate, so that a short-lived relay cleans
// too.
func (r *Relay) clean(ctx context.Context, pool *service.Pool) {
	service.Periodic{
		Every: r.cfg.CleanEvery, Logger: r.log, Do: r.cleanOnce, Reporter: pool.Reporter(r.ref.Store), Name: "outbox cleanup",
		Failed: "relay cannot clean the outbox, which grows until it can", Recovered: "relay cleans the outbox again",
	}.Run(ctx)
}

// cleanOnce runs cleanup, and logs each subscriber that has fallen behind by more than Config.Retention.
func (r *Relay) cleanOnce(ctx context.Context) error {
	report, err := r.rows.Clean(ctx, r.cfg.Retention)
	for _, l := range report.Lost {
		r.log.Warn("subscriber is lost: it was behind for longer than the retention, so the outbox no longer retains its messages",
			"topic", l.Topic, "group", l.Group, "consumer", l.Consumer, "version", l.Version, "floor", l.Floor, "oldest", l.Oldest)
	}
	return err
}

// checkInstalled returns a [*outbox.NotInstalledError] if an outbox table is missing.
func (r *Relay) checkInstalled(ctx context.Context, db *pgxpool.Pool) error {
	switch missing, err := pgsql.MissingTable(ctx, db, r.ref.Store, "consumers", "outbox_tails", "subscribers"); {
	case err != nil:
		return fmt.Errorf("outbox: check the tables: %w", err)
	case missing != "":
		return &outbox.NotInstalledError{Schema: r.ref.Store, Missing: "table " + missing}
	}
	return nil
}
