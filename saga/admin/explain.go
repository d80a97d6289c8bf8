package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/daybook-go/daybook/internal/flow"
	"github.com/daybook-go/daybook/internal/ops/bulk"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
)

// DB is a *pgxpool.Pool, a *pgx.Conn or a pgx.Tx. If you pass a pgx.Tx, you must commit it yourself. After an
// [Operator] has written in that transaction, sequential scans stay disabled and statements time out after 10 s until
// it ends.
type DB interface {
	Begin(ctx context.Context) (pgx.Tx, error)
}

// An ExplainOption configures [Explain] and the other read functions.
type ExplainOption func(*settings)

type settings struct {
	schema  string
	run     int
	at      time.Time
	overdue time.Duration
}

// InSchema sets the PostgreSQL schema of the store. The default is "daybook".
func InSchema(schema string) ExplainOption { return func(o *settings) { o.schema = schema } }

// OfRun selects a run of the instance, counted from 1. The default is the unfinished run, or the latest if all have
// ended.
func OfRun(run int) ExplainOption { return func(o *settings) { o.run = run } }

// At sets the time that is used as the present. The default is the database's clock.
func At(now time.Time) ExplainOption { return func(o *settings) { o.at = now } }

// OverdueAfter sets how long a step without a deadline may wait for an answer before it is reported as a problem. The
// default is one hour.
func OverdueAfter(d time.Duration) ExplainOption { return func(o *settings) { o.overdue = d } }

const (
	defaultOverdue = time.Hour
	// stallThreshold is the delay after which due work counts as stalled.
	stallThreshold   = 30 * time.Second
	statementTimeout = 10 * time.Second
)

func applyOptions(options []ExplainOption) settings {
	var o settings
	for _, option := range options {
		option(&o)
	}
	o.schema = cmp.Or(o.schema, pgsql.DefaultSchema)
	if o.overdue <= 0 {
		o.overdue = defaultOverdue
	}
	return o
}

// clock returns the time set by [At], or NULL for the database's clock.
func (o settings) clock() pgtype.Timestamptz {
	return pgtype.Timestamptz{Time: o.at, Valid: !o.at.IsZero()}
}

func (o settings) sql(text string) string { return pgsql.Expand(text, o.schema) }

// Explain reports an instance's progress, commands, timers and problems, with their remedies. It reads a bounded number of
// rows from one snapshot, or through the caller's transaction. It needs no running manager.
//
// An unknown instance is a [*NoInstanceError].
func Explain(ctx context.Context, db DB, saga, key string, options ...ExplainOption) (Explanation, error) {
	o := applyOptions(options)
	err := errors.Join(checkNames(saga, key),
		check.That(o.run >= 0 && o.run <= math.MaxInt32, "OfRun", o.run, "is out of range", "pass a run number from 1, or omit the option for the latest run"))
	if err != nil {
		return Explanation{}, err
	}
	return read(ctx, db, o, "explain", func(tx pgx.Tx) (Explanation, error) {
		r, err := o.inspect(ctx, tx, saga)
		if err == nil {
			err = r.readInstance(ctx, key)
		}
		if err != nil {
			return Explanation{}, err
		}
		return r.explain(), nil
	})
}

func read[T any](ctx context.Context, db DB, o settings, operation string, f func(pgx.Tx) (T, error)) (result T, err error) {
	if db == nil {
		return result, fmt.Errorf("saga: %s: db is nil: pass the pool of the store's database", operation)
	}
	err = bulk.Tx{ReadOnly: true, StatementTimeout: statementTimeout}.Run(ctx, db, func(tx pgx.Tx) error {
		result, err = f(tx)
		return err
	})
	return result, wrapError(operation, o.schema, err)
}

func checkNames(saga string, keys ...string) error {
	err := check.Required("saga", saga, flow.MaxKey, "name the saga")
	for _, key := range keys {
		err = cmp.Or(err, check.Required("saga or key", key, flow.MaxKey, "pass the key of an existing instance"))
	}
	return err
}
