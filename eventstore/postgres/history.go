package postgres

import "github.com/jackc/pgx/v5"

// addRead queues a read of the positions in (after, upTo] between two runs of check, which fails if a table partition
// is missing there. A partition can be detached just before the read, or attached just after it.
func (p *pipeline) addRead(check string, after, upTo int64, sql string, read func(pgx.Rows) error, args ...any) {
	p.add(check, nil, after, upTo)
	p.add(sql, read, args...)
	p.add(check, nil, after, upTo)
}

// requireMessagesSQL is the check for a read of the outbox, whose rows may refer to events.
const requireMessagesSQL = `
SELECT {schema}.require_history(greatest($1::bigint, outbox_cleaned), $2::bigint),
       {schema}.require_history(greatest($1::bigint, outbox_cleaned), $2::bigint, 'outbox')
  FROM {schema}.store WHERE singleton`
