package store

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/flow"
	"github.com/daybook-go/daybook/internal/pg/pagesize"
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

// An early event names a key that has no active run, and may have overtaken the start event. It is stored as an input of
// run 0, with its log position as the input number.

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

// inputForm is the stored form of an input. Its tags must not change.
type inputForm struct {
	Cause  string     `msgpack:"cause,omitempty"`
	Event  *eventForm `msgpack:"event,omitempty"`
	ByKey  bool       `msgpack:"by_key,omitempty"`
	Origin originForm `msgpack:"origin"`
	Reply  *replyForm `msgpack:"reply,omitempty"`
	Timer  string     `msgpack:"timer,omitempty"`
}

type originForm struct {
	ID        string `msgpack:"id,omitempty"`
	Step      string `msgpack:"step,omitempty"`
	Direction string `msgpack:"direction,omitempty"`
	Intent    int    `msgpack:"intent,omitempty"`
}

type replyForm struct {
	Command     string    `msgpack:"command"`
	State       string    `msgpack:"state"`
	Code        string    `msgpack:"code,omitempty"`
	Reason      string    `msgpack:"reason"` // always written: an erasure redacts the first key of this name, which must not be in Result
	At          time.Time `msgpack:"at"`
	Attempts    int       `msgpack:"attempts,omitempty"`
	ContentType string    `msgpack:"content_type,omitempty"`
	Result      []byte    `msgpack:"result,omitempty"`
}

type eventForm struct {
	ID            string            `msgpack:"id"`
	Type          string            `msgpack:"type"`
	SchemaVersion int               `msgpack:"schema_version"`
	ContentType   string            `msgpack:"content_type"`
	Data          []byte            `msgpack:"data"`
	Flags         int32             `msgpack:"flags,omitempty"`
	Tenant        string            `msgpack:"tenant,omitempty"`
	Correlation   string            `msgpack:"correlation,omitempty"`
	Causation     string            `msgpack:"causation,omitempty"`
	Actor         string            `msgpack:"actor,omitempty"`
	Headers       map[string]string `msgpack:"headers,omitempty"`
	Category      string            `msgpack:"category"`
	Stream        string            `msgpack:"stream"`
	Version       int64             `msgpack:"version"`
	Position      int64             `msgpack:"position"`
	Partition     int               `msgpack:"partition"`
	PartitionKey  string            `msgpack:"partition_key"`
	RecordedAt    time.Time         `msgpack:"recorded_at"`
}

// EncodeInput returns the stored form of s. causation is the causation ID for the commands that the input will cause.
func EncodeInput(s flow.Input, causation string) (Input, error) {
	f := inputForm{Cause: causation, ByKey: s.ByKey, Timer: s.Timer}
	if o := s.Origin; o.ID != uuid.Nil {
		f.Origin = originForm{o.ID.String(), o.Step, string(o.Direction), o.Intent}
	}
	kind := InputTimer
	switch {
	case s.Event != nil:
		kind, f.Event = InputEvent, encodeEvent(s.Event)
	case s.Reply != nil:
		r := s.Reply
		kind, f.Reply = InputReply, &replyForm{r.Command.String(), string(r.State), r.Code, r.Reason, r.At, r.Attempts, r.ContentType, []byte(r.Result)}
	}
	body, err := eventstore.Msgpack.Marshal(f)
	return Input{Kind: kind, Body: body}, err
}

func encodeEvent(e *eventstore.RecordedEvent) *eventForm {
	m := e.Metadata
	return &eventForm{
		e.ID.String(), e.Type, e.SchemaVersion, e.ContentType, e.Data, int32(e.Flags), m.Tenant, m.CorrelationID, m.CausationID, m.Actor,
		m.Headers, e.Stream.Category, e.Stream.ID, int64(e.Version), e.Position.Ordinal(), e.Partition, e.PartitionKey, e.RecordedAt,
	}
}

func (f *eventForm) decode() (*eventstore.RecordedEvent, error) {
	id, err := uuid.Parse(f.ID)
	if err != nil {
		return nil, err
	}
	return &eventstore.RecordedEvent{
		EventData: eventstore.EventData{
			ID: id, Type: f.Type, SchemaVersion: f.SchemaVersion, ContentType: f.ContentType, Data: f.Data, Flags: eventstore.Flags(f.Flags),
			Metadata: eventstore.Metadata{
				Tenant: f.Tenant, CorrelationID: f.Correlation, CausationID: f.Causation, Actor: f.Actor, Headers: f.Headers,
			},
		},
		Stream: eventstore.StreamID{Category: f.Category, ID: f.Stream}, Version: eventstore.Version(f.Version),
		Position: eventstore.PositionAt(f.Position), Partition: f.Partition, PartitionKey: f.PartitionKey, RecordedAt: f.RecordedAt.UTC(),
	}, nil
}

// Decode reverses [EncodeInput]. It does not decode an event's payload.
func (in Input) Decode() (s flow.Input, causation string, err error) {
	var f inputForm
	if err := eventstore.Msgpack.Unmarshal(in.Body, &f); err != nil {
		return s, "", fmt.Errorf("saga: decode a buffered input: %w", err)
	}
	s = flow.Input{ByKey: f.ByKey, Timer: f.Timer}
	if o := f.Origin; o.ID != "" {
		s.Origin = flow.Origin{Step: o.Step, Direction: flow.Direction(o.Direction), Intent: o.Intent}
		s.Origin.ID, err = uuid.Parse(o.ID)
	}
	if r := f.Reply; r != nil && err == nil {
		s.Reply = &flow.Reply{
			State: flow.ReplyState(r.State), Code: r.Code, Reason: r.Reason, At: r.At.UTC(),
			Attempts: r.Attempts, ContentType: r.ContentType, Result: string(r.Result),
		}
		s.Reply.Command, err = uuid.Parse(r.Command)
	}
	if f.Event != nil && err == nil {
		s.Event, err = f.Event.decode()
	}
	return s, f.Cause, err
}
