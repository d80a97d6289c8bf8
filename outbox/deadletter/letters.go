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

	"github.com/daybook-go/daybook/internal/backoff"
	"github.com/daybook-go/daybook/internal/ops/bulk"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/worker/service"
)

const (
	defaultRetention = 30 * 24 * time.Hour
	defaultAlarm     = time.Hour
	defaultEvery     = time.Minute
	defaultFresh     = 5 * time.Second
	defaultTimeout   = 10 * time.Second
)

// Config of [Letters]. The zero value works.
type Config struct {
	// Schema is the PostgreSQL schema of the store. Default "daybook".
	Schema string
	// Retention is how long closed letters, and plans that have ended, are kept by [Letters.Run]. Let it be longer than what
	// the source of the messages keeps. Open letters are kept for ever. Default 30 days.
	Retention time.Duration
	// AlarmAfter is how long a sequence may be set aside before [Letters.Health] is not ready. Negative: for ever.
	// Default 1 h.
	AlarmAfter time.Duration
	// Every is the longest interval at which [Letters.Run] prunes and checks for alarms. Default 1 min.
	Every time.Duration
	// Fresh is how old an answer of [Letters.Status] may be: scrapes and probes within it share one query. Default 5 s.
	Fresh time.Duration
	// Timeout bounds each statement that reads, in the server. Default 10 s.
	Timeout time.Duration
	// Logger gets a line when sequences begin to be set aside for longer than AlarmAfter, and when that is over.
	// Default: none.
	Logger *slog.Logger
}

// Letters are the dead letters of a store. Its methods are safe for concurrent use, also by several processes: each
// change is guarded by the state that it read.
type Letters struct {
	pool *pgxpool.Pool
	cfg  Config

	mu     sync.Mutex // held while the database is asked, so that scrapes at one moment share one query
	status []ConsumerStatus
	asked  time.Time
}

// New gives the letters of the store in the database of pool. It does not connect. The error names all faults of cfg.
func New(pool *pgxpool.Pool, cfg Config) (*Letters, error) {
	f := service.ConfigErrors{Prefix: "deadletter: "}
	f.Require(pool != nil, "pool is nil: pass the pool of the store's database")
	service.NonNegative(&f, "Config.Retention", cfg.Retention, defaultRetention)
	service.NonNegative(&f, "Config.Every", cfg.Every, defaultEvery)
	service.NonNegative(&f, "Config.Fresh", cfg.Fresh, defaultFresh)
	service.NonNegative(&f, "Config.Timeout", cfg.Timeout, defaultTimeout)
	f.Require(!strings.Contains(cfg.Schema, "\x00"), "Config.Schema: %q: has a zero byte: name a schema", cfg.Schema)
	if err := f.Err(); err != nil {
		return nil, err
	}
	cfg.Schema = cmp.Or(cfg.Schema, pgsql.DefaultSchema)
	cfg.Retention = cmp.Or(cfg.Retention, defaultRetention)
	cfg.AlarmAfter = cmp.Or(cfg.AlarmAfter, defaultAlarm)
	cfg.Every = cmp.Or(cfg.Every, defaultEvery)
	cfg.Fresh = cmp.Or(cfg.Fresh, defaultFresh)
	cfg.Timeout = cmp.Or(cfg.Timeout, defaultTimeout)
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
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
	// lockPatience is shorter than the time after which the server looks for a deadlock: an owner takes the rows of letters
	// first and that of its segment last, an operator the other way round. Who changes letters steps back.
	lockPatience = 300 * time.Millisecond
	lockTries    = 30
)

// write runs f in a transaction, again from the start when something that it needs was locked for too long.
func (l *Letters) write(ctx context.Context, what string, f func(pgx.Tx) error) error {
	for try := 1; ; try++ {
		err := l.wrap(what, bulk.Tx{LockTimeout: lockPatience}.Run(ctx, l.pool, f))
		switch {
		case !pgsql.IsContention(err):
			return err
		case try == lockTries:
			return fmt.Errorf("%w: the rows stayed locked by others: try again", err)
		case !backoff.Sleep(ctx, rand.N(lockPatience)):
			return l.wrap(what, ctx.Err())
		}
	}
}

// wrap adds the operation, and a remedy if there is one, to a database error.
func (l *Letters) wrap(operation string, err error) error {
	switch {
	case err == nil, errors.Is(err, ErrRefused), errors.Is(err, ErrNotFound):
		return err
	case pgsql.IsMissing(err):
		return fmt.Errorf("deadletter: %s: no tables of dead letters in schema %q: run `daybook migrate`, or call postgres.Migrate: %w", operation, l.cfg.Schema, err)
	case pgsql.Is(err, pgsql.QueryCanceled):
		return fmt.Errorf("deadletter: %s: it took too long: name the consumer and its version, or raise Config.Timeout: %w", operation, err)
	}
	return fmt.Errorf("deadletter: %s: %w", operation, err)
}
