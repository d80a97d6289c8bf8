package store

import (
	"context"
	"errors"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/store/pagesize"
)

// Input is a buffered event, reply or timer.
type Input struct {
	Number int64 // in order of arrival
	Kind   string
	Body   []byte
}

// Buffer stores inputs that an instance cannot process yet.
func (c *Changes) Buffer(id ID, inputs []Input) {
	for _, in := range inputs {
		c.inputs.add(id.Key, id.Run, in.Kind, in.Body)
	}
	c.inputCounts.add(id.Key, id.Run, len(inputs))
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

// RecoverResult reads the result of a successful reply from its command's operation, if that still exists. Releases
// without saga.Call buffer a reply without its result.
func (s Store) RecoverResult(ctx context.Context, tx pgx.Tx, r *flow.Reply) error {
	const sql = `SELECT content_type, result FROM {schema}.operations WHERE id = $1::text::uuid AND state = 'done'`
	var result []byte
	err := tx.QueryRow(ctx, s.sql(sql), r.Command.String()).Scan(&r.ContentType, &result)
	if r.Result = string(result); errors.Is(err, pgx.ErrNoRows) {
		return nil
	}
	return s.wrap("read the result of a call", err)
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
   SET held = s.held + u.n, changed_at = n.now, revision = s.revision + 1
  FROM (SELECT coalesce($2::timestamptz, clock_timestamp()) AS now) n,
       unnest($3::text[], $4::int[], $5::int[]) AS u(key, run, n)
 CROSS JOIN LATERAL (SELECT x.ctid AS at FROM {schema}.sagas x WHERE x.saga = $1 AND x.key = u.key AND x.run = u.run OFFSET 0) r
 WHERE s.ctid = r.at`

const removeInputsSQL = `
WITH gone AS (DELETE FROM {schema}.saga_inputs WHERE saga = $1 AND key = $2 AND run = $3 AND input = ANY ($4::bigint[]))
UPDATE {schema}.sagas SET held = greatest(held - $5, 0),
       stuck = CASE stuck WHEN 'handler_missing' THEN '' ELSE stuck END, stuck_text = CASE stuck WHEN 'handler_missing' THEN '' ELSE stuck_text END,
       stuck_since = CASE stuck WHEN 'handler_missing' THEN NULL ELSE stuck_since END
 WHERE saga = $1 AND key = $2 AND run = $3`

// An early event names a key that has no active run, and may have come before the start event. It is stored as an input
// of run 0, with its log position as the input number.

// AddEarly stores an early event, unless it is already stored.
func (c *Changes) AddEarly(key string, position int64, in Input) {
	c.early.add(key, position, in.Kind, in.Body)
}

const addEarlySQL = `
INSERT INTO {schema}.saga_inputs (saga, key, run, input, kind, body, arrived_at) OVERRIDING SYSTEM VALUE
SELECT $1, u.key, 0, u.position, u.kind, u.body, coalesce($2::timestamptz, clock_timestamp())
  FROM unnest($3::text[], $4::bigint[], $5::text[], $6::bytea[]) u(key, position, kind, body)
    ON CONFLICT DO NOTHING`

// LastEarly sets last[key] to the position of the latest early event, for each of the keys that has one.
func (s Store) LastEarly(b *pgx.Batch, keys []string, last map[string]int64) {
	b.Queue(s.sql(lastEarlySQL), s.Saga, keys).Query(func(rows pgx.Rows) error {
		var key string
		var position int64
		_, err := pgx.ForEachRow(rows, []any{&key, &position}, func() error {
			last[key] = position
			return nil
		})
		return err
	})
}

// lastEarlySQL says "run < 1" because with "run = 0" the planner could choose the partial index for cleanup, which
// lacks the key.
const lastEarlySQL = `
SELECT k.key, max(e.input) FROM unnest($2::text[]) k(key)
 CROSS JOIN LATERAL (SELECT x.input FROM {schema}.saga_inputs x WHERE x.saga = $1 AND x.key = k.key AND x.run < 1 OFFSET 0) e
 GROUP BY k.key`

// EarlyFloor returns the position after which the key has at most n early events before another position.
func (s Store) EarlyFloor(ctx context.Context, tx pgx.Tx, key string, before int64, n int) (floor int64, err error) {
	const sql = `SELECT coalesce((SELECT input FROM {schema}.saga_inputs WHERE saga = $1 AND key = $2 AND run = $3 AND input < $4 ORDER BY input DESC OFFSET $5 LIMIT 1), 0)`
	err = tx.QueryRow(ctx, s.sql(sql), s.Saga, key, 0, before, n).Scan(&floor)
	return floor, s.wrap("read early events", err)
}

// Early returns a page of the key's early events after a position.
func (s Store) Early(ctx context.Context, tx pgx.Tx, key string, after int64) ([]Input, error) {
	return s.inputs(ctx, tx, earlySQL, ID{Key: key}, after)
}

var earlySQL = pagesize.SQL("input, kind, body", inputsSQL+" AND input > $4 ORDER BY input LIMIT 100", "input", "octet_length(body)", pagesize.Bytes)

// ActiveAt reports whether a run of the key started before a position, and processed a later event before it ended.
func (s Store) ActiveAt(ctx context.Context, tx pgx.Tx, key string, position int64) (active bool, err error) {
	err = tx.QueryRow(ctx, s.sql(activeAtSQL), s.Saga, key, position).Scan(&active)
	return active, s.wrap("read the history", err)
}

const activeAtSQL = `
SELECT EXISTS (
  SELECT FROM (SELECT x.run, x.began, x.position FROM {schema}.sagas x WHERE x.saga = $1 AND x.key = $2 OFFSET 0) s
   CROSS JOIN LATERAL (
     SELECT min(h.entry) FILTER (WHERE h.position > $3) AS later, min(h.entry) FILTER (WHERE h.kind IN ('completed', 'compensated')) AS ended
       FROM {schema}.saga_history h WHERE h.saga = $1 AND h.key = $2 AND h.run = s.run) e
   WHERE s.began < $3 AND s.position > $3 AND e.later <= e.ended)`

// EncodeInput returns the stored form of s. causation is the causation ID for the commands that the input will cause.
func EncodeInput(s flow.Input, causation string) (Input, error) {
	kind := InputTimer
	switch {
	case s.Event != nil:
		kind = InputEvent
	case s.Reply != nil:
		kind = InputReply
	}
	body, err := flow.EncodeInput(s, causation)
	return Input{Kind: kind, Body: body}, err
}

// Decode reverses [EncodeInput]. It does not decode an event's payload.
func (in Input) Decode() (s flow.Input, causation string, err error) {
	return flow.DecodeInput(in.Body)
}
