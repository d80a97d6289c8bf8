package store

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/pg/pagesize"
)

// Input is a buffered event, reply or timer.
type Input struct {
	Number int64 // in order of arrival
	Kind   string
	Body   []byte
}

// Buffer stores inputs that an instance cannot process yet. If its definition is missing, the instance is marked as
// stuck, unless it already is.
func (c *Changes) Buffer(id ID, inputs []Input, definitionMissing bool) {
	for _, in := range inputs {
		c.inputs.add(id.Key, id.Run, in.Kind, in.Body)
	}
	c.inputCounts.add(id.Key, id.Run, len(inputs), definitionMissing)
}

// Inputs returns up to limit of an instance's oldest buffered inputs. Their total size is limited too.
func (s Store) Inputs(ctx context.Context, tx pgx.Tx, id ID, limit int) ([]Input, error) {
	return s.inputs(ctx, tx, pagesize.SQL("input, kind, body", inputsSQL+" ORDER BY input LIMIT $4", "input", "octet_length(body)", pagesize.Bytes), id, int64(limit))
}

// BufferedTimers returns the timers among the inputs whose number is greater than after.
func (s Store) BufferedTimers(ctx context.Context, tx pgx.Tx, id ID, after int64) ([]Input, error) {
	return s.inputs(ctx, tx, inputsSQL+" AND input > $4 AND kind = 'timer' ORDER BY input", id, after)
}

func (s Store) inputs(ctx context.Context, tx pgx.Tx, sql string, id ID, arg int64) ([]Input, error) {
	rows, _ := tx.Query(ctx, s.sql(sql), s.Saga, id.Key, id.Run, arg)
	inputs, err := pgx.CollectRows(rows, pgx.RowToStructByPos[Input])
	return inputs, s.wrap("read buffered inputs", err)
}

// RemoveInputs deletes buffered inputs by number, and clears the stuck reason for a missing definition.
func (s Store) RemoveInputs(b *pgx.Batch, id ID, numbers []int64) {
	b.Queue(s.sql(removeInputsSQL), s.Saga, id.Key, id.Run, numbers, len(numbers))
}

const inputsSQL = `SELECT input, kind, body FROM {schema}.saga_inputs WHERE saga = $1 AND key = $2 AND run = $3`

const bufferSQL = `
INSERT INTO {schema}.saga_inputs (saga, key, run, kind, body, arrived_at)
SELECT $1, u.key, u.run, u.kind, u.body, coalesce($2::timestamptz, clock_timestamp())
  FROM unnest($3::text[], $4::int[], $5::text[], $6::bytea[]) WITH ORDINALITY AS u(key, run, kind, body, nth) ORDER BY u.nth`

const countBufferedSQL = `
UPDATE {schema}.sagas s
   SET held = s.held + u.n, changed_at = n.now, revision = s.revision + 1,
       stuck = CASE WHEN u.missing AND s.stuck = '' THEN 'handler_missing' ELSE s.stuck END,
       stuck_text = CASE WHEN u.missing AND s.stuck = '' THEN 'no program that runs has version ' || s.version || ' of the definition' ELSE s.stuck_text END,
       stuck_since = CASE WHEN u.missing AND s.stuck = '' THEN n.now ELSE s.stuck_since END
  FROM (SELECT coalesce($2::timestamptz, clock_timestamp()) AS now) n,
       unnest($3::text[], $4::int[], $5::int[], $6::boolean[]) AS u(key, run, n, missing)
 CROSS JOIN LATERAL (SELECT x.ctid AS at FROM {schema}.sagas x WHERE x.saga = $1 AND x.key = u.key AND x.run = u.run OFFSET 0) r
 WHERE s.ctid = r.at`

const removeInputsSQL = `
WITH gone AS (DELETE FROM {schema}.saga_inputs WHERE saga = $1 AND key = $2 AND run = $3 AND input = ANY ($4::bigint[]))
UPDATE {schema}.sagas SET held = greatest(held - $5, 0),
       stuck = CASE stuck WHEN 'handler_missing' THEN '' ELSE stuck END, stuck_text = CASE stuck WHEN 'handler_missing' THEN '' ELSE stuck_text END,
       stuck_since = CASE stuck WHEN 'handler_missing' THEN NULL ELSE stuck_since END
 WHERE saga = $1 AND key = $2 AND run = $3`
