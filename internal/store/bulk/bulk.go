// Package bulk holds the parts that operator APIs share: bounded transactions, keyset paging, input validation and
// waiting for a plan. A plan is a bulk operation on a fixed selection. Each API keeps its own tables and plan type.
package bulk

import (
	"cmp"
	"context"
	"database/sql"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// DB is a pool, a connection or a transaction.
type DB interface {
	Begin(ctx context.Context) (pgx.Tx, error)
}

// Tx configures a transaction. A zero timeout means none, except that a short read keeps the session's setting, and so
// does a savepoint.
type Tx struct {
	// ReadOnly selects one snapshot for all statements. Otherwise the isolation level is read committed.
	ReadOnly bool
	// Long marks a read whose duration grows with the store.
	Long                          bool
	StatementTimeout, LockTimeout time.Duration
}

// Run calls f in a transaction, or in a savepoint if db is a transaction. Sequential scans are off: statistics from the
// time when a table was empty would favour them.
func (t Tx) Run(ctx context.Context, db DB, f func(pgx.Tx) error) (err error) {
	if pool, ok := db.(*pgxpool.Pool); ok {
		defer func() { pgsql.ResetIfReadOnly(pool, err) }()
	}
	tx, err := t.begin(ctx, db)
	if err != nil {
		return err
	}
	defer func() { _ = tx.Rollback(context.WithoutCancel(ctx)) }() // restores the caller's settings after a read
	if _, err := tx.Exec(ctx, settingsSQL, t.StatementTimeout.Milliseconds(), t.LockTimeout.Milliseconds()); err != nil {
		return err
	}
	if err := f(tx); err != nil {
		return err
	}
	switch _, own := db.(pgsql.Beginner); {
	case t.ReadOnly && own && tx.Conn().PgConn().TxStatus() == 'T': // f may have tolerated a failed statement
		return pgsql.RequireNoRewrite(ctx, tx)
	case t.ReadOnly:
		return nil
	case own:
		return pgsql.Commit(ctx, tx)
	}
	return tx.Commit(ctx)
}

func (t Tx) begin(ctx context.Context, db DB) (pgx.Tx, error) {
	conn, ok := db.(pgsql.Beginner)
	switch {
	case !ok:
		return db.Begin(ctx)
	case t.ReadOnly && (t.Long || t.StatementTimeout > 0):
		return conn.BeginTx(ctx, pgsql.SnapshotTx())
	case t.ReadOnly:
		return conn.BeginTx(ctx, pgx.TxOptions{IsoLevel: pgx.RepeatableRead, AccessMode: pgx.ReadOnly})
	}
	return conn.BeginTx(ctx, pgsql.MaintenanceTx())
}

const settingsSQL = `
SELECT CASE WHEN $1::bigint > 0 THEN set_config('statement_timeout', $1::bigint::text, true) END,
       CASE WHEN $2::bigint > 0 THEN set_config('lock_timeout', $2::bigint::text, true) END,
       ` + pgsql.IndexScansSQL + `, ` + pgsql.CustomPlansSQL

// Into adapts scan targets in place: times are read in UTC and as zero for NULL, and positions from their ordinals.
func Into(targets ...any) []any {
	for i, target := range targets {
		switch t := target.(type) {
		case *time.Time:
			targets[i] = &converted[time.Time]{func(v time.Time) { *t = v.UTC() }}
		case *eventstore.Position:
			targets[i] = &converted[int64]{func(v int64) { *t = eventstore.PositionAt(v) }}
		}
	}
	return targets
}

type converted[T any] struct{ set func(T) }

// Scan implements [sql.Scanner].
func (c *converted[T]) Scan(src any) error {
	var value sql.Null[T]
	err := value.Scan(src)
	c.set(value.V)
	return err
}

// Collect scans each row into a new T, whose targets are adapted by [Into]. It also reports the error of the query.
func Collect[T any](rows pgx.Rows, targets func(*T) []any) ([]T, error) {
	return pgx.CollectRows(rows, func(row pgx.CollectableRow) (item T, err error) {
		err = row.Scan(Into(targets(&item)...)...)
		return item, err
	})
}

// Lock serializes the creation of plans under one name until tx ends, so that no item is in two running plans.
func Lock(ctx context.Context, tx pgx.Tx, name string) error {
	_, err := tx.Exec(ctx, `SELECT pg_advisory_xact_lock(hashtextextended($1, 0))`, name)
	return err
}

// Confirmed returns an error if a selection has grown beyond the size that the operator confirmed. If expect is 0, any
// size is accepted.
func Confirmed(selected, expect int, items string) error {
	if expect > 0 && selected > expect {
		return fmt.Errorf("%d %s are selected by now, not %d: look again", selected, items, expect)
	}
	return nil
}

// Watch polls a plan of type P.
type Watch[P any] struct {
	Every time.Duration // default 1 s
	Read  func(context.Context) (P, error)
	Ended func(P) bool
	// Report, if set, receives the first plan and each later one whose Progress differs.
	Report   func(P)
	Progress func(P) string
}

// Wait polls until the plan has ended. On an error it returns the last plan that it read; the plan keeps running.
func (w Watch[P]) Wait(ctx context.Context, plan P) (P, error) {
	for reported := ""; ; {
		if progress := w.Progress(plan); progress != reported && w.Report != nil {
			reported = progress
			w.Report(plan)
		}
		if w.Ended(plan) {
			return plan, nil
		}
		if !backoff.Sleep(ctx, cmp.Or(w.Every, time.Second)) {
			return plan, ctx.Err()
		}
		next, err := w.Read(ctx)
		if err != nil {
			return plan, cmp.Or(ctx.Err(), err)
		}
		plan = next
	}
}

// NoWorkerETA is the ETA of a redrive while no worker runs its consumer.
func NoWorkerETA(consumer string, version int) string {
	return fmt.Sprintf("waits: no worker is running %s v%d", consumer, version)
}

// NotInstalledETA is the ETA of a redrive whose consumer has been removed.
func NotInstalledETA(consumer string, version int) string {
	return fmt.Sprintf("never: %s v%d is no longer installed", consumer, version)
}
