package queue

import "github.com/jackc/pgx/v5"

// Stored finds which of the positions are in the queue.
func (t Table) Stored(b *pgx.Batch, positions []int64, into *[]int64) {
	const sql = `SELECT ARRAY(SELECT q.position FROM {schema}.queued_commands q WHERE q.position = ANY ($1::bigint[]) ORDER BY 1)`
	b.Queue(t.sql(sql), positions).QueryRow(func(row pgx.Row) error { return row.Scan(into) })
}
