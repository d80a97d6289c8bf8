package store

import (
	"context"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// A held event has a row of its own in the table sagas, with the kind "held" and the version 0. The row is stuck, and has
// the event as its only input. Listings, operator actions, erasures and moves therefore treat it like any instance.

// HeldKeyPrefix begins the key of such a row, after its tenant.
const HeldKeyPrefix = "held:"

// IsHeldEvent reports whether the row stands for a held event. It then has no state and no definition.
func (r Row) IsHeldEvent() bool { return r.Header.Version == 0 }

// HeldEvent is an event that waits for an operator.
type HeldEvent struct {
	Key   string // of its row
	Event *eventstore.RecordedEvent
	Kind  string // InputStart or InputCancel
	Text  string
	// IgnoredBy, if set, is the run that a start event has reached as an answer. If a later run of that key was active
	// or began at the event, that run has dealt with it as a start event, and nothing is held.
	IgnoredBy ID
}

// Hold stores a held event under a run number, unless it is stored already. It calls stored for a new row.
func (s Store) Hold(b *pgx.Batch, h HeldEvent, run int, stored func()) error {
	e := h.Event
	in, err := EncodeInput(flow.Input{Event: e}, e.ID.String())
	if err != nil {
		return s.wrap("encode a held event", err)
	}
	b.Queue(s.sql(holdSQL), s.Saga, s.Now(), h.Key, run, safetext.Clean(h.Text), e.ID.String(), e.Metadata.Tenant, e.Metadata.CorrelationID,
		e.Position.Ordinal(), h.Kind, in.Body, h.IgnoredBy.Key, h.IgnoredBy.Run).Query(func(rows pgx.Rows) error {
		_, err := pgx.ForEachRow(rows, nil, func() error {
			stored()
			return nil
		})
		return err
	})
	return nil
}

const holdSQL = `
WITH held AS (
  INSERT INTO {schema}.sagas (saga, key, run, version, kind, state, stuck, stuck_text, stuck_since, awaits, progress, content_type, data,
         started_by, tenant, correlation_id, entries, held, began, position, started_at, changed_at)
  SELECT $1::text, $3::text, $4::int, 0, '` + flow.HeldKind + `', 'running', '` + flow.DeadLetter + `', $5::text, n.now, 'an operator', '{}', '', '',
         $6::text::uuid, $7::text, coalesce(nullif($8::text, ''), $6), 1, 1, $9::bigint, $9, n.now, n.now
    FROM (SELECT coalesce($2::timestamptz, clock_timestamp()) AS now) n
   WHERE (SELECT true FROM {schema}.sagas x WHERE x.saga = $1 AND x.key = $3 LIMIT 1) IS NULL
     AND (SELECT true FROM {schema}.sagas x WHERE x.saga = $1 AND x.key = $12::text AND x.run > $13::int AND x.began <= $9 LIMIT 1) IS NULL
      ON CONFLICT DO NOTHING
  RETURNING saga, key, run, stuck_text, started_by, began, started_at),
entry AS (
  INSERT INTO {schema}.saga_history (saga, key, run, entry, at, kind, text, event, position)
  SELECT saga, key, run, 1, started_at, 'stuck', stuck_text, started_by, began FROM held),
input AS (
  INSERT INTO {schema}.saga_inputs (saga, key, run, kind, body, arrived_at) SELECT saga, key, run, $10::text, $11::bytea, started_at FROM held)
SELECT FROM held`

// EndHeld ends the locked row of a held event, which an operator has run or dropped.
func (s Store) EndHeld(b *pgx.Batch, r Row, in Input, e flow.Entry) {
	r.Header.Stuck = flow.Stuck{}
	s.RemoveInputs(b, r.ID, []int64{in.Number})
	s.Annotate(b, r, e)
	b.Queue(s.sql(endHeldSQL), s.Saga, r.Key, r.Run)
}

const endHeldSQL = `UPDATE {schema}.sagas SET state = 'completed', awaits = '', ended_at = changed_at WHERE saga = $1 AND key = $2 AND run = $3`

// LockStarts lets tx create runs. Until it ends, no other transaction looks for the latest run of a key; see [Store.Lock].
func (s Store) LockStarts(b *pgx.Batch) { b.Queue("SELECT pg_advisory_xact_lock($1)", s.startsLock()) }

func (s Store) startsLock() int64 {
	return pgsql.LockKey("daybook saga starts\x00" + s.Schema + "\x00" + s.Saga)
}

// HasStarted reports whether an event has started a stored run of a key.
func (s Store) HasStarted(ctx context.Context, tx pgx.Tx, key string, event uuid.UUID) (started bool, err error) {
	const sql = `SELECT EXISTS (SELECT FROM {schema}.sagas WHERE saga = $1 AND key = $2 AND started_by = $3::text::uuid)`
	err = tx.QueryRow(ctx, s.sql(sql), s.Saga, key, event.String()).Scan(&started)
	return started, s.wrap("look for the run of a held event", err)
}
