package postgres

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres/internal/appendsql"
	"github.com/daybook-go/daybook/eventstore/postgres/internal/eventindex"
	"github.com/daybook-go/daybook/eventstore/postgres/internal/importer"
	"github.com/daybook-go/daybook/eventstore/postgres/internal/streamread"
	"github.com/daybook-go/daybook/internal/pg/eventrows"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/privacy/keyring"
	"github.com/daybook-go/daybook/internal/worker/logtail"
	"github.com/daybook-go/daybook/internal/worker/service"
)

// Hook runs inside the transaction of every append, after its events are written and before it commits. It gets the
// events as they are stored, all of one append. An error rolls the append back and is returned to the caller as it is.
// The store commits; the hook must not. See projection.Inline for the usual one.
type Hook func(ctx context.Context, tx pgx.Tx, events []eventstore.RecordedEvent) error

// Config sets up a [Store]. The zero value works.
type Config struct {
	// Schema is the PostgreSQL schema of the store. Default "daybook".
	Schema string
	// MaxConns bounds the connections of the store's own pool. Default: the MaxConns of the pool passed to [New]. At most
	// half of them hold keys at a time ([Store.HoldKey]), at most half are used by [Store.WithStreamsLocked].
	MaxConns int32
	// Hooks run inside every append, in this order. With hooks an append takes two more round trips. Default none.
	Hooks []Hook
	// Routes say what is published of the events that this Store appends, and as what; see [eventstore.Route]. The rows
	// of the outbox are written by the append's own statement. Give the same routes to every Store that appends. Default
	// none.
	Routes []eventstore.Route
	// TransactionPooler says that connections go through a pooler in transaction mode (PgBouncer and the like). The
	// store then keeps no state on connections and does not listen for notifications: readers in other processes see
	// new events by polling. Prepared statements follow the query mode of the pool passed to [New], which must be one
	// that the pooler supports; see [AdaptToPooler]. Default false.
	TransactionPooler bool
	// SessionPooler says that each connection keeps one server session, although it goes through a proxy: PgBouncer in
	// session mode, or a direct endpoint of Neon. The store then works as on a direct connection, with notifications and
	// prepared statements. A client cannot tell this from transaction mode, which App assumes otherwise. Never set it
	// behind a pooler in transaction mode. Default false.
	SessionPooler bool
	// Observer is told of appends. Default none.
	Observer eventstore.Observer
	// Logger gets a line for each change of state, never for an event, and never a payload. Default slog.Default().
	Logger *slog.Logger
	// Clock gives the time stored in events and outcomes, and the time at which keys of commands are old. Default nil: the
	// clock of the database.
	Clock func() time.Time
	// KeepKeys is how long the outcome of a command with a key is kept at least, and so for how long a repeat is
	// recognised; see [Store.AppendOnce]. They go after two and a half times as long. Give the same to every process that opens the
	// store: the shortest counts. At least a second. Default 24 hours.
	KeepKeys time.Duration
	// DisableGroupCommit gives every append its own transaction. By default, when more than four small appends run at
	// once, they share transactions, and each caller still gets its own result. A pgx tracer does not see the callers'
	// contexts in a shared transaction. Group commit is also off with Hooks, and if the pool passed to [New] has
	// PrepareConn or BeforeAcquire.
	DisableGroupCommit bool
}

func (c Config) withDefaults(pool *pgxpool.Pool) (_ Config, err error) {
	c.Schema, err = schemaName(c.Schema)
	c.KeepKeys = cmp.Or(c.KeepKeys, 24*time.Hour)
	c.MaxConns = cmp.Or(c.MaxConns, pool.Config().MaxConns)
	c.Observer = cmp.Or[eventstore.Observer](c.Observer, eventstore.NopObserver{})
	c.Logger = cmp.Or(c.Logger, slog.Default())
	f := service.ConfigErrors{Prefix: "postgres: Config."}
	f.Add(err)
	f.Require(c.MaxConns >= 0, "MaxConns: %d is negative", c.MaxConns)
	f.Require(!c.SessionPooler || !c.TransactionPooler, "SessionPooler: is set together with TransactionPooler: set the one that matches the pooler's mode")
	for i, h := range c.Hooks {
		f.Require(h != nil, "Hooks[%d]: is nil", i)
	}
	err = eventstore.ValidateRoutes(c.Routes)
	f.Require(err == nil, "Routes: %w", err)
	f.Require(c.KeepKeys >= time.Second, "KeepKeys: %s is shorter than a second", c.KeepKeys)
	return c, f.Err()
}

// Store is the log on PostgreSQL. It is safe for concurrent use.
//
// It keeps a small pool of its own, made from the configuration of the pool passed to [New], because its connections
// carry settings that must not reach the program's own queries. [Store.Close] closes it. Everything works without
// [Store.Run]; with it, other processes wake up at once instead of by polling, and ranges are added ahead of need.
type Store struct {
	pool        *ownPool
	cfg         Config
	group       *groupQueue // nil without group commit
	sql         statements
	epoch       uuid.UUID
	secret      []byte // under which requests are hashed
	keys        heldKeys
	keyring     keyring.Finder
	turns       turns
	idleLimit   time.Duration
	locking     chan struct{} // one element for each call of WithStreamsLocked that goes on
	maintaining chan struct{} // held by the maintenance task that is running
	partitions  int
	head        head
	tail        logtail.Tail
	density     eventindex.Density
	held        holder
	wake        signal
	ranges      ranges
	listening   atomic.Bool
	notify      chan struct{}
	id          string // tells this Store's notifications from others'
}

var (
	_ eventstore.Store        = (*Store)(nil)
	_ eventstore.OnceAppender = (*Store)(nil)
	_ eventstore.StreamLocker = (*Store)(nil)
)

// New opens the store that [Migrate] installed in the database of pool. It reads, and never migrates: an older schema
// is a [*SchemaError], as is a newer one that does not serve this release, a standby [ErrStandby], a pooler that was not
// announced [ErrPooler], a database that was copied or restored elsewhere an [*eventstore.HistoryError] until its epoch is
// settled (see [SetEpoch]). It advances the position sequence after a failover, and if it is behind the log.
func New(ctx context.Context, pool *pgxpool.Pool, cfg Config) (*Store, error) {
	if pool == nil {
		return nil, errors.New("postgres: pool is nil: pass the pool of the store's database")
	}
	cfg, err := cfg.withDefaults(pool)
	if err != nil {
		return nil, err
	}
	s := &Store{cfg: cfg, sql: newStatements(cfg.Schema), notify: make(chan struct{}, 1), id: uuid.NewString()}
	s.group = s.newGroupQueue(pool)
	pool, err = pgsql.NewPool(ctx, ownConfig(pool, cfg))
	if err != nil {
		return nil, fmt.Errorf("postgres: open pool: %w", err)
	}
	s.pool, s.locking = &ownPool{pool, s}, make(chan struct{}, max(1, cfg.MaxConns/2))
	s.turns.begin(s.turnEvery())
	s.idleLimit, s.maintaining = idleLimit, make(chan struct{}, 1)
	s.tail.Read, s.tail.Head = s.readPage, s.head.safe.Load
	if err := s.open(ctx); err != nil {
		s.pool.Close()
		return nil, err
	}
	return s, nil
}

func (s *Store) open(ctx context.Context) error {
	if err := checkPool(ctx, s.pool.Pool); err != nil {
		return err
	}
	have, err := schemaVersion(ctx, s.pool, s.cfg.Schema)
	if err != nil {
		return err
	}
	if err := checkVersion(ctx, s.pool, s.cfg.Schema, have, latestVersion()); err != nil {
		return err
	}
	info, err := readEpoch(ctx, s.pool, s.cfg.Schema)
	if err != nil {
		return err
	}
	if info.standby {
		return ErrStandby
	}
	if err := info.check(); err != nil {
		return err
	}
	s.epoch, s.partitions = info.Epoch, info.Partitions
	if err := s.pool.QueryRow(ctx, s.sql.secret).Scan(&s.secret); err != nil {
		return fmt.Errorf("postgres: read secret: %w", err)
	}
	if err := s.readRanges(ctx); err != nil {
		return err
	}
	return s.startHead(ctx)
}

// Close closes the store's own connections and waits for those in use. The pool passed to [New] stays open.
func (s *Store) Close() { s.pool.Close() }

// Epoch identifies the history of this store; tokens carry it.
func (s *Store) Epoch() uuid.UUID { return s.epoch }

// Partitions is the number of partitions chosen when the store was installed.
func (s *Store) Partitions() int { return s.partitions }

// now returns the time of [Config.Clock], or nil for the clock of the database.
func (s *Store) now() *time.Time {
	if s.cfg.Clock == nil {
		return nil
	}
	return new(s.cfg.Clock().UTC().Truncate(time.Microsecond))
}

// statements are the store's statements with the schema written in.
type statements struct {
	appends                                                                           appendsql.Statements
	streams                                                                           streamread.Statements
	lockOne, lockAll, guard, unguard, outside                                         string
	appended, searchIDs, streamHead                                                   string
	safeHead, page, pageFiltered, lastDrawn                                           string
	sequence, sequenceScan, sequenceSettings, outboxKey, outboxRange                  string
	blocker, ensureRanges, rangesTop, notify, consumers, check, relayHealth           string
	requireHistory, requireMessages                                                   string
	snapshotLoad, snapshotSave, snapshotTrim                                          string
	snapshotDelete, snapshotDeleteOld, snapshotDeleteMany, snapshotDeleteManyOld      string
	outbox, outboxPartition, outboxTopic, outboxPartitionTopic                        string
	outboxSettings, checkOutbox                                                       string
	secret, lockKey, lockKeyOne, holdKey, firstOutcome, turnOutcomes                  string
	storeOutcomeAlone, storeOutcomeOne, storeOutcomeMany                              string
	outboxCleaned, outboxCleanedTopic, epochs, declareLost, raiseCleaned, dropCleaned string

	imports importer.Statements
}

func newStatements(schema string) statements {
	x := func(sql string) string { return expand(sql, schema) }
	return statements{
		appends: appendsql.New(schema), lockOne: x(lockOneSQL), lockAll: x(lockAllSQL),
		guard: x(guardSQL), unguard: x(unguardSQL), outside: x(outsideSQL), searchIDs: x(searchIDsSQL),
		streams: streamread.NewStatements(schema), appended: x(appendedSQL), streamHead: x(streamHeadSQL),
		safeHead: x(safeHeadSQL), page: x(pageSQL), pageFiltered: x(pageFilteredSQL), lastDrawn: x(lastDrawnSQL),
		sequence: x(sequenceSQL), sequenceScan: x(sequenceScanSQL), sequenceSettings: x(sequenceSettingsSQL), outboxKey: x(outboxKeySQL), outboxRange: x(outboxRangeSQL),
		blocker: x(blockerSQL), ensureRanges: x(ensureRangesSQL), rangesTop: x(rangesTopSQL), notify: x(notifySQL),
		consumers: x(consumersSQL), relayHealth: x(relayHealthSQL), check: x(checkSQL), checkOutbox: x(checkOutboxSQL),
		requireHistory: x(eventrows.RequireHistorySQL), requireMessages: x(requireMessagesSQL),
		snapshotLoad: x(snapshotLoadSQL),
		snapshotSave: x(snapshotSaveSQL), snapshotTrim: x(snapshotTrimSQL),
		snapshotDelete: x(snapshotDeleteSQL), snapshotDeleteOld: x(snapshotDeleteOldSQL),
		snapshotDeleteMany: x(snapshotDeleteManySQL), snapshotDeleteManyOld: x(snapshotDeleteManyOldSQL),
		outbox: x(outboxSQL), outboxPartition: x(outboxPartitionSQL), outboxTopic: x(outboxTopicSQL),
		outboxPartitionTopic: x(outboxPartitionTopicSQL), outboxCleaned: x(outboxCleanedSQL), outboxCleanedTopic: x(outboxCleanedTopicSQL), outboxSettings: x(outboxSettingsSQL), epochs: x(epochsSQL),
		secret: x(secretSQL), lockKey: x(lockKeySQL), lockKeyOne: x(lockKeyOneSQL), holdKey: x(holdKeySQL),
		firstOutcome: x(firstOutcomeSQL), turnOutcomes: x(turnOutcomesSQL), storeOutcomeAlone: x(storeOutcomeAloneSQL),
		storeOutcomeOne: x(storeOutcomeOneSQL), storeOutcomeMany: x(storeOutcomeManySQL),
		declareLost: x(declareLostSQL), raiseCleaned: x(raiseCleanedSQL), dropCleaned: x(dropCleanedSQL),
		imports: importer.NewStatements(schema, guardSQL, unguardSQL, lockAllSQL),
	}
}

const (
	// guard makes the settings of connectSQL for one transaction that runs code of others too, and unguard undoes them.
	guardSQL = `
SELECT set_config('daybook.seqscan', coalesce(nullif(current_setting('daybook.seqscan_outside', true), ''), current_setting('enable_seqscan')), true),
       set_config('enable_seqscan', 'off', true),
       set_config('daybook.jit', coalesce(nullif(current_setting('daybook.jit_outside', true), ''), current_setting('jit')), true),
       set_config('jit', 'off', true),
       set_config('synchronous_commit',
                  CASE current_setting('synchronous_commit') WHEN 'off' THEN 'on' ELSE current_setting('synchronous_commit') END, true)`

	// outside remembers for a transaction with several guards what there was before the first.
	outsideSQL = `
SELECT set_config('daybook.seqscan_outside', current_setting('enable_seqscan'), true), set_config('daybook.jit_outside', current_setting('jit'), true)`

	unguardSQL = `
SELECT set_config('enable_seqscan', coalesce(nullif(current_setting('daybook.seqscan', true), ''), 'on'), true),
       set_config('jit', coalesce(nullif(current_setting('daybook.jit', true), ''), 'on'), true)`
)
