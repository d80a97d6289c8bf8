package viewcheck

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/versions"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

var errViewChanged = errors.New("the view's dead letters or locks kept changing during the repair: try again, or pause the view first")

func (c *check) repair(ctx context.Context) (err error) {
	for range maxAttempts {
		if err = c.tryRepair(ctx); !errors.Is(err, errViewChanged) {
			break
		}
	}
	return err
}

// tryRepair folds the key's history without locks. Then it stops the view's writers, folds the rest and writes the row.
func (c *check) tryRepair(ctx context.Context) error {
	rows, db := c.NewRows(), c.Pool.Work
	locks, err := rows.SelectKey(db.QueryRow(ctx, c.Table.parseSQL(), *c.key))
	if err != nil {
		return fmt.Errorf("key %q: %w: write it as verify reports it, a composite key as a JSON array", *c.key, err)
	}
	var folded applied
	for range 2 { // the second round folds the events that arrived during the first
		if folded, err = c.foldSettled(ctx, rows, folded); err != nil {
			return err
		}
	}
	finished := false
	return versions.Transact(ctx, db, c.Build.Store, c.Build.Name, func(tx pgx.Tx, builds []versions.Build) error {
		if b, _ := versions.Find(builds, c.Build.Version); b.Role != versions.Active || len(b.Types) != len(c.Build.Types) {
			return errors.New("the active version changed during the repair: verify it again")
		}
		if err := c.lockKey(ctx, tx, locks); err != nil {
			return err
		}
		now, err := c.readApplied(ctx, tx)
		if err != nil {
			return err
		}
		if finished || !now.continues(folded) {
			return errViewChanged
		}
		finished = true // a repeated transaction must not fold the same events again
		if err := c.fold(ctx, tx, rows, now, folded.settled, now.end, func(int64) {}); err != nil {
			return err
		}
		if rows.Len() == 0 {
			tag, err := tx.Exec(ctx, "DELETE"+c.Table.fromKey(c.Table.parsed), *c.key)
			if err == nil && tag.RowsAffected() == 0 && !rows.KeySeen() {
				return fmt.Errorf("key %q has neither a row nor applied events: write it as verify reports it", *c.key)
			}
			return err
		}
		return rows.Encode(1, func(columns []any) error {
			_, err := tx.Exec(ctx, c.Table.Upsert, columns...)
			return err
		})
	})
}

// foldSettled folds the events after folded.settled into rows, up to the view's current settled position.
func (c *check) foldSettled(ctx context.Context, rows Rows, folded applied) (now applied, err error) {
	read := func(tx pgx.Tx) (err error) {
		now, err = c.readApplied(ctx, tx)
		return err
	}
	if err := pgx.BeginTxFunc(ctx, c.Pool.Work, pgsql.SnapshotTx(), read); err != nil {
		return now, err
	}
	if safe := now.settled; c.Build.IsInline() && safe > 0 {
		// Running appends may still commit or queue lower positions. They have ended when the source gets there.
		if _, err := c.readSource(ctx, safe-1); err != nil {
			return now, err
		}
		if err := pgx.BeginTxFunc(ctx, c.Pool.Work, pgsql.SnapshotTx(), read); err != nil {
			return now, err
		}
		now.settled = min(now.settled, safe)
	}
	if !now.continues(folded) {
		return now, errViewChanged
	}
	c.total.Store(now.settled)
	return now, c.fold(ctx, pgsql.Maintenance(c.Pool.Work), rows, now, folded.settled, now.settled, c.done.Store)
}

// lockKey takes locks in the order of the view's writers. The fence rejects a batch that has loaded the old row.
func (c *check) lockKey(ctx context.Context, tx pgx.Tx, locks []int64) error {
	b := &pgx.Batch{}
	b.Queue("SELECT pg_advisory_xact_lock(k) FROM unnest($1::bigint[]) AS k", locks)
	b.Queue("SELECT"+c.Table.fromKey(c.Table.parsed)+" FOR UPDATE", *c.key)
	if err := tx.SendBatch(ctx, b).Close(); err != nil {
		return err
	}
	return registry.Fence(ctx, tx, c.Build.Ref)
}
