package store

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/daybook-go/daybook/internal/privacy/personal"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// ID identifies one run of an instance within its saga.
type ID struct {
	Key string
	Run int
}

// Owner returns the UUID that binds an encrypted state to its instance.
func (id ID) Owner(saga string) uuid.UUID {
	return uuid.NewSHA1(uuid.Nil, fmt.Appendf(nil, "%s\x00%d %s", saga, id.Run, id.Key))
}

// Row is a stored instance.
type Row struct {
	ID
	Header          flow.Instance // without Data, Steps and Extra
	Data, Progress  []byte
	ContentType     string
	PausedAt        *time.Time
	Buffered        int   // number of buffered inputs
	Entries         int64 // number of history entries
	Began, Position int64 // the log positions of the start event and of the latest event processed
	Ended           bool
	New             bool // not stored yet
}

// Lock locks and reads the latest run of each key, the sender of each command, and the runs in ids. It locks them in
// order of key and run, which avoids deadlocks. Only the owner of the events consumer and the holder of
// [Store.LockStarts] create runs, so for them the latest run is still the latest after waiting for a lock.
func (s Store) Lock(b *pgx.Batch, keys, commands []string, ids []ID, found func(Row)) {
	idKeys, runs := make([]string, len(ids)), make([]int, len(ids))
	for i, id := range ids {
		idKeys[i], runs[i] = id.Key, id.Run
	}
	if len(keys) > 0 {
		b.Queue(IndexPlans+", pg_advisory_xact_lock_shared($1)", s.startsLock())
	} else {
		b.Queue(IndexPlans)
	}
	b.Queue(s.sql(lockSQL), s.Saga, keys, commands, idKeys, runs).Query(func(rows pgx.Rows) error {
		var r Row
		var stuckSince pgtype.Timestamptz
		h := &r.Header
		_, err := pgx.ForEachRow(rows, []any{
			&r.Key, &r.Run, &h.Version, &h.State, &h.Stuck.Reason, &h.Stuck.Step, &h.Stuck.Text, &stuckSince, &r.PausedAt, &r.Buffered, &r.Progress,
			&r.ContentType, &r.Data, &h.StartedBy, &h.Tenant, &h.CorrelationID, &r.Entries, &r.Began, &r.Position, &h.StartedAt, &r.Ended,
			&h.Reopened, &h.KeyEpoch,
		}, func() error {
			h.Ref = flow.Ref{Saga: s.Saga, Key: r.Key, Run: r.Run}
			h.Stuck.Since, h.Stuck.Cause = stuckSince.Time, flow.CauseOf(h.Stuck, r.Progress)
			personal.Expect(r.Data)
			found(r)
			r = Row{}
			return nil
		})
		return err
	})
}

const lockSQL = `
WITH wanted AS MATERIALIZED (
  SELECT l.key, l.run FROM unnest($2::text[]) k(key)
   CROSS JOIN LATERAL (SELECT s.key, s.run FROM {schema}.sagas s WHERE s.saga = $1 AND s.key = k.key ORDER BY s.run DESC LIMIT 1) l
  UNION
  SELECT c.key, c.run FROM unnest($3::text[]) u(id)
   CROSS JOIN LATERAL (SELECT x.saga, x.key, x.run FROM {schema}.saga_commands x WHERE x.command = u.id::uuid OFFSET 0) c
   WHERE c.saga = $1
  UNION
  SELECT p.key COLLATE "C", p.run FROM unnest($4::text[], $5::int[]) p(key, run))
SELECT s.key, s.run, s.version, s.state, s.stuck, s.stuck_step, s.stuck_text, s.stuck_since, s.paused_at, s.held, s.progress,
       s.content_type, s.data, s.started_by::text, s.tenant, s.correlation_id, s.entries, s.began, s.position, s.started_at,
       s.ended_at IS NOT NULL, s.reopened, s.key_epoch::text
  FROM (SELECT key, run FROM wanted ORDER BY key COLLATE "C", run) w
  CROSS JOIN LATERAL (SELECT x.* FROM {schema}.sagas x WHERE x.saga = $1 AND x.key = w.key AND x.run = w.run FOR UPDATE OF x) s`

// Horizon holds the current time and how far cleanup has progressed.
type Horizon struct {
	Now  time.Time
	Runs int // the highest run number that was removed; numbers are not reused

	covered []int64 // the positions that Cover has included
	cleaned int64   // events up to this position start no instance
	markers []int64 // nor do the events at these positions
}

// Cover lets [Horizon.IsCleaned] answer for a position. Call it before [Store.ReadHorizon].
func (h *Horizon) Cover(position int64) {
	h.covered = append(h.covered, position)
}

// IsCleaned reports whether the event at a position was processed before, and its instance may have been removed.
func (h *Horizon) IsCleaned(position int64) bool {
	return position <= h.cleaned || slices.Contains(h.markers, position)
}

// ReadHorizon fills h. Call it after [Store.Lock], so that it includes a cleanup that the locks waited for.
func (s Store) ReadHorizon(b *pgx.Batch, h *Horizon) {
	b.Queue(s.sql(horizonSQL), s.Saga, s.Now(), h.covered).QueryRow(scan(&h.Now, &h.cleaned, &h.Runs, &h.markers))
}

// horizonSQL looks up single positions only if the saga has a marker, which is rare.
const horizonSQL = `
SELECT coalesce($2::timestamptz, clock_timestamp()), coalesce(n.cleaned_through, 0), coalesce(n.runs, 0),
       CASE WHEN (SELECT true` + markersSQL + ` LIMIT 1) THEN ARRAY(SELECT m.entry` + markersSQL + ` AND m.entry = ANY ($3::bigint[])) END
  FROM (SELECT 1) o LEFT JOIN {schema}.saga_names n ON n.saga = $1`

// Delivery identifies the delivery of an event to an instance. Run 0 means any run of the key.
type Delivery struct {
	ID
	Event uuid.UUID
}

// Delivery returns the delivery of event to id.
func (id ID) Delivery(event uuid.UUID) Delivery { return Delivery{id, event} }

// Delivered returns the candidates that the history records as delivered.
func (s Store) Delivered(ctx context.Context, tx pgx.Tx, candidates []Delivery) (map[Delivery]bool, error) {
	seen := map[Delivery]bool{}
	if len(candidates) == 0 {
		return seen, nil
	}
	var c columns
	for _, d := range candidates {
		c.add(d.Key, d.Run, d.Event.String())
	}
	var d Delivery
	rows, _ := tx.Query(ctx, s.sql(deliveredSQL), c.appendTo(s.Saga)...)
	_, err := pgx.ForEachRow(rows, []any{&d.Key, &d.Run, &d.Event}, func() error {
		seen[d] = true
		return nil
	})
	return seen, s.wrap("read the history", err)
}

const deliveredSQL = `
SELECT u.key, u.run, u.event FROM unnest($2::text[], $3::int[], $4::text[]) u(key, run, event)
 CROSS JOIN LATERAL (SELECT FROM {schema}.saga_history h WHERE h.saga = $1 AND h.key = u.key AND h.run = u.run AND h.event = u.event::uuid LIMIT 1) x
UNION ALL
SELECT u.key, u.run, u.event FROM (SELECT * FROM unnest($2::text[], $3::int[], $4::text[]) a(key, run, event) WHERE a.run = 0) u
 CROSS JOIN LATERAL (SELECT FROM {schema}.saga_history h WHERE h.saga = $1 AND h.key = u.key AND h.event = u.event::uuid LIMIT 1) x`

// Annotate adds a history entry to a locked instance, and stores its stuck state, progress and pause. Unlike
// [Changes.Save], it works without the definition.
func (s Store) Annotate(b *pgx.Batch, r Row, e flow.Entry) {
	stuck := r.Header.Stuck
	b.Queue(s.sql(annotateSQL), s.Saga, r.Key, r.Run, s.Now(), stuck.Reason, stuck.Step, stuck.Text, stuckSince(stuck), pgsql.NotNull(r.Progress),
		r.PausedAt, e.Actor, e.Reason)
	var c Changes
	c.AddHistory(&r, e)
	s.Write(b, &c)
}

const annotateSQL = `
UPDATE {schema}.sagas
   SET stuck = $5, stuck_step = $6, stuck_text = $7, stuck_since = $8, progress = $9, paused_at = $10::timestamptz,
       paused_by = CASE WHEN $10::timestamptz IS NULL THEN '' WHEN paused_at IS NULL THEN $11 ELSE paused_by END,
       paused_why = CASE WHEN $10::timestamptz IS NULL THEN '' WHEN paused_at IS NULL THEN $12 ELSE paused_why END,
       entries = entries + 1, changed_at = coalesce($4::timestamptz, clock_timestamp()), revision = revision + 1
 WHERE saga = $1 AND key = $2 AND run = $3`

func stuckSince(s flow.Stuck) *time.Time {
	if s.Reason == "" || s.Since.IsZero() {
		return nil
	}
	return &s.Since
}
