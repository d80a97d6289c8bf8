package deadletter

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/base/inner"
	"github.com/daybook-go/daybook/internal/store/bulk"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/parking"
	"github.com/daybook-go/daybook/internal/worker/service"
)

const (
	defaultRetention = 30 * 24 * time.Hour
	defaultAlarm     = time.Hour
	defaultEvery     = time.Minute
	defaultFresh     = 5 * time.Second
	defaultTimeout   = 10 * time.Second
)

// Config configures [Letters]. The zero value is valid.
type Config struct {
	// Schema is the PostgreSQL schema of the store. Default "daybook".
	Schema string
	// Retention is how long the App retains closed dead letters and finished plans. It should exceed the retention of
	// the message source. Open dead letters are never pruned. Default 30 days.
	Retention time.Duration
	// AlarmAfter is how long a parked partition key may have been blocked before App.Health reports its dead letters as
	// not ready. A negative value disables the alarm. Default 1 h.
	AlarmAfter time.Duration
	// Every is the longest interval at which the App prunes and checks for alarms. Default 1 min.
	Every time.Duration
	// Fresh is how long App.Health caches the counts of blocked keys, so that frequent probes share one query.
	// Default 5 s.
	Fresh time.Duration
	// Timeout is the PostgreSQL statement timeout for reads. Default 10 s.
	Timeout time.Duration
	// Logger receives a record when the alarm of AlarmAfter starts or ends, and when pruning fails or recovers. By
	// default nothing is logged.
	Logger *slog.Logger
}

// Letters inspects and changes the dead letters of a store. App.DeadLetters returns it. It is safe for concurrent use,
// also by several processes: a change commits only if the dead letter is still in the state that was read.
type Letters struct {
	//lint:ignore U1000 inner.Of reads it.
	internalsPart
	pool *pgxpool.Pool
	cfg  Config

	mu       sync.Mutex // held during the status query, so that concurrent callers share it
	status   []parking.ConsumerStatus
	statusAt time.Time
}

// internals has what only App and the tools call. Package internal/ops/letteradmin reaches it through [Letters].
type internals struct{}

type internalsPart = inner.Part[internals]

// New returns the Letters of the store in the database of pool. It does not connect. The error lists all invalid fields
// of cfg.
func (internals) New(pool *pgxpool.Pool, cfg Config) (*Letters, error) {
	f := service.ConfigErrors{Prefix: "deadletter: "}
	f.Require(pool != nil, "pool is nil: pass the pool of the store's database")
	service.NonNegative(&f, "Config.Retention", cfg.Retention, defaultRetention)
	service.NonNegative(&f, "Config.Every", cfg.Every, defaultEvery)
	service.NonNegative(&f, "Config.Fresh", cfg.Fresh, defaultFresh)
	service.NonNegative(&f, "Config.Timeout", cfg.Timeout, defaultTimeout)
	f.Require(!strings.Contains(cfg.Schema, "\x00"), "Config.Schema: %q: contains a zero byte: use a valid schema name", cfg.Schema)
	if err := f.Err(); err != nil {
		return nil, err
	}
	cfg.Schema = cmp.Or(cfg.Schema, pgsql.DefaultSchema)
	cfg.Retention = cmp.Or(cfg.Retention, defaultRetention)
	cfg.AlarmAfter = cmp.Or(cfg.AlarmAfter, defaultAlarm)
	cfg.Every = cmp.Or(cfg.Every, defaultEvery)
	cfg.Fresh = cmp.Or(cfg.Fresh, defaultFresh)
	cfg.Timeout = cmp.Or(cfg.Timeout, defaultTimeout)
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	return &Letters{pool: pool, cfg: cfg}, nil
}

func (l *Letters) sql(text string) string { return pgsql.Expand(text, l.cfg.Schema) }

// read returns the result of f in a read-only transaction.
func read[T any](ctx context.Context, l *Letters, operation string, f func(pgx.Tx) (T, error)) (result T, err error) {
	err = bulk.Tx{ReadOnly: true, StatementTimeout: l.cfg.Timeout}.Run(ctx, l.pool, func(tx pgx.Tx) error {
		result, err = f(tx)
		return err
	})
	return result, l.wrap(operation, err)
}

const (
	// lockTimeout is shorter than PostgreSQL's default deadlock_timeout. A worker locks dead letters first and its
	// segment last, and an operator does the opposite. In a deadlock the operator times out and retries, so the worker
	// is not aborted.
	lockTimeout  = 300 * time.Millisecond
	lockAttempts = 30
)

// write runs f in a transaction, and retries the transaction after a lock timeout.
func (l *Letters) write(ctx context.Context, operation string, f func(pgx.Tx) error) error {
	for attempt := 1; ; attempt++ {
		err := l.wrap(operation, bulk.Tx{LockTimeout: lockTimeout}.Run(ctx, l.pool, f))
		switch {
		case !pgsql.IsContention(err):
			return err
		case attempt == lockAttempts:
			return fmt.Errorf("%w: other transactions still hold the locks: try again", err)
		case !backoff.Sleep(ctx, rand.N(lockTimeout)):
			return l.wrap(operation, ctx.Err())
		}
	}
}

// wrap adds the operation, and a remedy if there is one, to a database error.
func (l *Letters) wrap(operation string, err error) error {
	switch {
	case err == nil, errors.Is(err, ErrRefused), errors.Is(err, ErrNotFound):
		return err
	case pgsql.IsMissing(err):
		return fmt.Errorf("deadletter: %s: schema %q has no dead-letter tables: run `daybook migrate` or call postgres.Migrate: %w", operation, l.cfg.Schema, err)
	case pgsql.Is(err, pgsql.QueryCanceled):
		return fmt.Errorf("deadletter: %s: query timed out: filter by consumer and version, or raise Config.Timeout: %w", operation, err)
	}
	return fmt.Errorf("deadletter: %s: %w", operation, err)
}
