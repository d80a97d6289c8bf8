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

	"github.com/daybook-go/daybook/internal/bulk"
	"github.com/daybook-go/daybook/internal/flow"
	"github.com/daybook-go/daybook/internal/pgsql"
)

// DB is what instances are read from and operators write to: a *pgxpool.Pool, a *pgx.Conn or a pgx.Tx. What operators write
// on a pgx.Tx is committed by its owner, and sequential scans are off for the rest of it.
type DB interface {
	Begin(ctx context.Context) (pgx.Tx, error)
}

// An ExplainOption changes what [Explain] and the functions beside it read.
type ExplainOption func(*settings)

type settings struct {
	schema  string
	run     int
	at      time.Time
	overdue time.Duration
}

// InSchema names the PostgreSQL schema of the store. Default "daybook".
func InSchema(schema string) ExplainOption { return func(o *settings) { o.schema = schema } }

// OfRun asks for one run, from 1. Default: the one that is under way, else the last.
func OfRun(run int) ExplainOption { return func(o *settings) { o.run = run } }

// At says what time it is. Default: the database's clock.
func At(now time.Time) ExplainOption { return func(o *settings) { o.at = now } }

// OverdueAfter is how long a step without a deadline may wait for an answer before that is a problem. Default 1 h.
func OverdueAfter(d time.Duration) ExplainOption { return func(o *settings) { o.overdue = d } }

const (
	explainDefaultOverdue = time.Hour
	// stallThreshold is how long what should go at once may stay where it is.
	stallThreshold = 30 * time.Second
	// statementTimeout bounds each statement, in the server.
	statementTimeout = 10 * time.Second
)

func applyOptions(options []ExplainOption) settings {
	var o settings
	for _, option := range options {
		option(&o)
	}
	o.schema = cmp.Or(o.schema, pgsql.DefaultSchema)
	if o.overdue <= 0 {
		o.overdue = explainDefaultOverdue
	}
	return o
}

// clock is the time set by [At], or NULL for the database's clock.
func (o settings) clock() pgtype.Timestamptz {
	return pgtype.Timestamptz{Time: o.at, Valid: !o.at.IsZero()}
}

func (o settings) sql(text string) string { return pgsql.Expand(text, o.schema) }

// Explain says where an instance is and why: what it waits for, what became of what it sent, what happens
// next, and what keeps it. It reads one moment, changes nothing, and needs no program that knows the definition. What it
// reads is bounded, and found by indexes. On a transaction of the caller's it reads what that sees.
//
// No such instance is a [*NoInstanceError], which matches [ErrNoInstance].
func Explain(ctx context.Context, db DB, saga, key string, options ...ExplainOption) (Explanation, error) {
	o := applyOptions(options)
	err := errors.Join(checkNames(saga, key),
		check.That(o.run >= 0 && o.run <= math.MaxInt32, "OfRun", o.run, "is no run", "name a run from 1, or leave it out for the last"))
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

// read returns the result of f in a read-only transaction.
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
		err = cmp.Or(err, check.Required("saga or key", key, flow.MaxKey, "name what is stored"))
	}
	return err
}
