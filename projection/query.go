package projection

import (
	"context"

	"github.com/jackc/pgx/v5"
)

// batcher is a Querier that can send several statements in one round trip, such as a pool, connection or transaction.
type batcher interface {
	SendBatch(ctx context.Context, b *pgx.Batch) pgx.BatchResults
}

// queryByIndex runs a query with sequential scans disabled. Otherwise a plan that was cached while a table was empty
// would keep scanning the table after it has grown. The setting applies to this query only and costs no extra round
// trip. If db cannot send batches, the query runs without the setting.
func queryByIndex(ctx context.Context, db Querier, read func(pgx.Rows) error, sql string, args ...any) error {
	send, ok := db.(batcher)
	if !ok {
		return query(ctx, db, read, sql, args...)
	}
	b := &pgx.Batch{}
	queueQueryByIndex(b, db, read, sql, args...)
	return send.SendBatch(ctx, b).Close()
}

func queueQueryByIndex(b *pgx.Batch, db Querier, read func(pgx.Rows) error, sql string, args ...any) {
	b.Queue(guardSQL)
	b.Queue(sql, args...).Query(read)
	if _, inTx := db.(pgx.Tx); inTx { // without a transaction, the setting ends with the batch
		b.Queue(unguardSQL)
	}
}

func query(ctx context.Context, db Querier, read func(pgx.Rows) error, sql string, args ...any) error {
	rows, err := db.Query(ctx, sql, args...)
	if err != nil {
		return err
	}
	defer rows.Close()
	if err := read(rows); err != nil {
		return err
	}
	return rows.Err()
}

// scanInto returns a callback that scans the only row of a query into targets. Without a row, they keep their values.
func scanInto(targets ...any) func(pgx.Rows) error {
	return func(rows pgx.Rows) error {
		_, err := pgx.ForEachRow(rows, targets, func() error { return nil })
		return err
	}
}

// guardSQL saves enable_seqscan and turns it off for the transaction. unguardSQL restores the saved value.
const (
	guardSQL   = `SELECT set_config('daybook.seqscan', current_setting('enable_seqscan'), true), set_config('enable_seqscan', 'off', true)`
	unguardSQL = `SELECT set_config('enable_seqscan', coalesce(nullif(current_setting('daybook.seqscan', true), ''), 'on'), true)`
)
