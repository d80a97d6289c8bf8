package sqlqueue

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/messaging/broker"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// checkTables renumbers tables that came from another cluster, and returns the settings that only AllowDataLoss
// permits. It skips a table that the user may not read.
func (d *driver) checkTables(ctx context.Context, name string) (losses []broker.Loss, err error) {
	var unlogged, readsMessages, readsOffsets bool
	err = d.pool.QueryRow(ctx, tablesSQL, messagesTable(name), messagesTable("offsets_"+name)).Scan(&unlogged, &readsMessages, &readsOffsets)
	if err != nil {
		return nil, err
	}
	if unlogged && !d.cfg.AllowDataLoss {
		losses = append(losses, unloggedLoss(name))
	}
	query, moved := "SELECT false", false
	if readsMessages {
		query += " OR " + movedMessagesSQL
	}
	if readsOffsets {
		query += " OR " + movedOffsetsSQL
	}
	if err := d.pool.QueryRow(ctx, expand(query, name)).Scan(&moved); err != nil || !moved {
		return losses, err
	}
	// A large table can take longer than the caller waits.
	if err := d.repairs.Do(ctx, func() error { return d.renumber(d.lifetime, name) }); err != nil {
		// Not wrapped: no message is at fault.
		return nil, fmt.Errorf("table %s has transaction IDs of another cluster, and is not renumbered yet: %v; "+
			"publish or subscribe once as a user with SELECT and UPDATE on it and on its offsets table", messagesTable(name), err)
	}
	return losses, nil
}

// renumber gives all messages one old transaction ID, which orders them by offset and before all later messages.
func (d *driver) renumber(ctx context.Context, name string) error {
	return pgx.BeginTxFunc(ctx, d.pool, pgsql.MaintenanceTx(), func(tx pgx.Tx) error {
		if _, err := tx.Exec(ctx, expand("LOCK {offsets}, {messages} IN EXCLUSIVE MODE", name)); err != nil {
			return err
		}
		var moved bool
		if err := tx.QueryRow(ctx, expand("SELECT "+movedMessagesSQL+" OR "+movedOffsetsSQL, name)).Scan(&moved); err != nil || !moved {
			return err
		}
		_, err := tx.Exec(ctx, expand(renumberSQL, name))
		return err
	})
}

const (
	tablesSQL = `
SELECT EXISTS (SELECT FROM pg_class WHERE oid = m AND relpersistence = 'u'),
       coalesce(has_table_privilege(m, 'SELECT'), false), coalesce(has_table_privilege(o, 'SELECT'), false)
  FROM to_regclass($1) m, to_regclass($2) o`

	// writerSQL is the ID of the transaction that wrote a row in this cluster. A row that originates here never stores
	// a later ID. A later ID therefore proves that the row came from another cluster, even after this cluster's counter
	// has passed it. xmin has only 32 bits, so this takes the highest full ID that it can mean. The margin covers
	// transactions that are newer than the snapshot.
	writerSQL = `(SELECT n - (n - xmin::text::bigint) % 4294967296 FROM (SELECT pg_snapshot_xmax(pg_current_snapshot())::text::bigint + (1 << 30)) s(n))`
	// An xmin below 3 is not a transaction.
	movedMessageSQL = `(xmin::text::bigint >= 3 AND transaction_id::text::numeric > ` + writerSQL + `)`
	movedOffsetSQL  = `(xmin::text::bigint >= 3 AND last_processed_transaction_id::text::numeric > ` + writerSQL + `)`

	movedMessagesSQL = `coalesce((SELECT ` + movedMessageSQL + ` FROM {messages} ORDER BY transaction_id DESC LIMIT 1), false)`
	movedOffsetsSQL  = `EXISTS (SELECT FROM {offsets} WHERE ` + movedOffsetSQL + `)`

	// renumberSQL puts each group before the first message that it may not have read. That includes all messages written
	// since the move. They have higher offsets than the moved ones, unless the move left the sequence behind.
	renumberSQL = `
UPDATE {offsets} o SET last_processed_transaction_id = '1', offset_acked = least(
  coalesce(o.offset_acked, 0),
  (SELECT min(m."offset") - 1 FROM {messages} m WHERE (m.transaction_id, m."offset") > (o.last_processed_transaction_id, o.offset_acked)),
  (SELECT max("offset") FROM {messages} WHERE ` + movedMessageSQL + `),
  CASE WHEN ` + movedOffsetSQL + ` THEN (SELECT min("offset") - 1 FROM {messages} WHERE xmin = transaction_id::xid) END);
UPDATE {messages} SET transaction_id = '1' WHERE transaction_id <> '1'`
)

func unloggedLoss(name string) broker.Loss {
	table := messagesTable(name)
	return broker.Loss{Cause: "table " + table + " is unlogged, so a crash empties it", Remedy: "run ALTER TABLE " + table + " SET LOGGED", Refuse: true}
}

// Audit implements [broker.Auditor].
func (d *driver) Audit(ctx context.Context, topic, _ string) (losses []broker.Loss, _ error) {
	name, err := d.lookUp(ctx, topic)
	if err != nil {
		return nil, err
	}
	var unlogged, fsync bool
	err = d.pool.QueryRow(ctx, `SELECT EXISTS (SELECT FROM pg_class WHERE oid = to_regclass($1) AND relpersistence = 'u'), current_setting('fsync')::bool`,
		messagesTable(name)).Scan(&unlogged, &fsync)
	if err != nil {
		return nil, err
	}
	if unlogged {
		losses = append(losses, unloggedLoss(name))
	}
	if !fsync {
		losses = append(losses, broker.Loss{Cause: "the queue's server has fsync=off, so a power failure loses confirmed messages", Remedy: "set fsync=on"})
	}
	return losses, nil
}
