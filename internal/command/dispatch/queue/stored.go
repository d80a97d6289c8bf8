package queue

import "github.com/jackc/pgx/v5"

// Stored finds which of the positions are in the queue.
func (t Table) Stored(b *pgx.Batch, positions []int64, into *[]int64) {
	const sql = `SELECT ARRAY(SELECT q.position FROM {schema}.queued_commands q WHERE q.position = ANY ($1::bigint[]) ORDER BY 1)`
	b.Queue(t.sql(sql), positions).QueryRow(func(row pgx.Row) error { return row.Scan(into) })
}

// HasCommandSQL is true if a copy of the command with an ID is in the queue.
func HasCommandSQL(id string) string {
	return `((SELECT true FROM {schema}.queued_commands q WHERE q.id = ` + id + ` LIMIT 1) IS NOT NULL)`
}
