package store

import (
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/privacy/personal"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// Changes collects the writes of one transaction. The instances must be locked or new.
type Changes struct {
	inserted, updated, history    columns
	inputs, inputCounts, early    columns
	sent, resent, closed, replied columns
	rerun, freed                  columns

	// AllNew is set when the batch has run, unless a command that is sent for the first time already had a row.
	AllNew bool
}

// Write queues one statement for each kind of change.
func (s Store) Write(b *pgx.Batch, c *Changes) {
	now := s.Now()
	s.queueRows(b, repliedSQL, c.replied)
	s.queueRows(b, updateSQL, c.updated, s.Saga, now) // a run must end before the next one of its key is inserted
	s.queueRows(b, freeKeySQL, c.freed, s.Saga)
	s.queueRows(b, insertSQL, c.inserted, s.Saga, now)
	s.queueRows(b, historySQL, c.history, s.Saga, now)
	s.queueRows(b, addEarlySQL, c.early, s.Saga, now)
	s.queueRows(b, bufferSQL, c.inputs, s.Saga, now)
	s.queueRows(b, countBufferedSQL, c.inputCounts, s.Saga, now)
	if len(c.sent) > 0 {
		b.Queue(s.sql(insertCommandsSQL+" ON CONFLICT (command) DO NOTHING"), c.sent.appendTo(s.Saga, now)...).Exec(func(tag pgconn.CommandTag) error {
			c.AllNew = tag.RowsAffected() == int64(c.sent[0].Len())
			return nil
		})
	}
	s.queueRows(b, resentSQL, c.resent, now)
	s.queueRows(b, rerunSQL, c.rerun)
	s.queueRows(b, closeSQL, c.closed)
}

// AddHistory appends entries to the history of r and updates r.Entries. Call it before [Changes.Save].
func (c *Changes) AddHistory(r *Row, entries ...flow.Entry) {
	for _, e := range entries {
		r.Entries++
		c.history.add(r.Key, r.Run, r.Entries, e.Kind, e.Step, safetext.Clean(e.Text), nullableID(e.Event), e.Position.Ordinal(),
			safetext.Clean(e.Actor), safetext.Clean(e.Reason))
	}
}

// Save stores i as the new state of r. Encoding runs user code, which may panic.
func (c *Changes) Save(r Row, m flow.Machine, i *flow.Instance) error {
	delete(i.Extra, flow.NoCancelExtra)
	delete(i.Extra, flow.OpenPivotExtra)
	if !i.State.Over() && !m.Cancellable(i) {
		i.Extra[flow.NoCancelExtra] = "1"
		if finder, ok := m.(flow.PivotFinder); ok {
			if pivot := finder.OpenPivot(i); pivot != "" {
				i.Extra[flow.OpenPivotExtra] = pivot
			}
		}
	}
	data, contentType, progress, err := m.Encode(i)
	if err != nil {
		return err
	}
	waits, retries := flow.WaitingSince(m, i)
	row := []any{
		r.Key, r.Run, r.Header.Version, string(i.State), i.Stuck.Reason, i.Stuck.Step, safetext.Clean(i.Stuck.Text), stuckSince(i.Stuck),
		safetext.Clean(m.Awaits(i)), contentType, pgsql.NotNull(data), pgsql.NotNull(progress), r.Entries, r.Position, i.State.Over(), waits, retries,
		i.Reopened,
	}
	if r.New {
		c.inserted.add(append(row, m.Kind(), i.StartedBy.String(), i.Tenant, i.CorrelationID, r.Began, i.StartedAt)...)
	} else {
		c.updated.add(row...)
	}
	return nil
}

// Envelopes returns the saved states that contain personal values, for encryption in place. Call it after the last
// [Changes.Save].
func (c *Changes) Envelopes(saga string, tenantOf func(ID) string) (payloads []personal.Payload) {
	const key, run, state = 0, 1, 10 // indexes in the row that Save builds
	for _, rows := range [...]columns{c.inserted, c.updated} {
		for i := 0; len(rows) > 0 && i < rows[state].Len(); i++ {
			if data := rows[state].Index(i).Addr().Interface().(*[]byte); personal.IsEnvelope(*data) {
				id := ID{rows[key].Index(i).String(), int(rows[run].Index(i).Int())}
				payloads = append(payloads, personal.Payload{Data: data, Owner: id.Owner(saga), Tenant: tenantOf(id), Derived: true})
			}
		}
	}
	return payloads
}

const insertSQL = `
INSERT INTO {schema}.sagas (saga, key, run, version, kind, state, stuck, stuck_step, stuck_text, stuck_since, awaits, content_type, data, progress,
       started_by, tenant, correlation_id, entries, began, position, started_at, changed_at, ended_at, waits_since, retries_since, reopened)
SELECT $1, u.key, u.run, u.version, u.kind, u.state, u.stuck, u.step, u.text, coalesce(u.since, CASE WHEN u.stuck <> '' THEN n.now END), u.awaits,
       u.content_type, u.data, u.progress, u.started_by::uuid, u.tenant, u.correlation, u.entries, u.began, u.position, u.started_at, n.now,
       CASE WHEN u.ended THEN n.now END, u.waits, u.retries, u.reopened
  FROM (SELECT coalesce($2::timestamptz, clock_timestamp()) AS now) n,
       unnest($3::text[], $4::int[], $5::int[], $6::text[], $7::text[], $8::text[], $9::text[], $10::timestamptz[], $11::text[], $12::text[],
              $13::bytea[], $14::bytea[], $15::bigint[], $16::bigint[], $17::boolean[], $18::timestamptz[], $19::timestamptz[], $20::boolean[],
              $21::text[], $22::text[], $23::text[], $24::text[], $25::bigint[], $26::timestamptz[])
       AS u(key, run, version, state, stuck, step, text, since, awaits, content_type, data, progress, entries, position, ended, waits, retries,
            reopened, kind, started_by, tenant, correlation, began, started_at)`

// updateSQL marks an instance that continues after its end as reopened. The mark is permanent, because another run of
// the key may be active at the same time.
const updateSQL = `
UPDATE {schema}.sagas s
   SET state = u.state, stuck = u.stuck, stuck_step = u.step, stuck_text = u.text,
       stuck_since = CASE WHEN u.stuck <> '' THEN coalesce(u.since, CASE WHEN s.stuck = u.stuck THEN s.stuck_since END, n.now) END,
       awaits = u.awaits, content_type = u.content_type, data = u.data, progress = u.progress, entries = u.entries, position = u.position,
       reopened = s.reopened OR u.reopened OR s.ended_at IS NOT NULL AND NOT u.ended,
       ended_at = CASE WHEN u.ended THEN coalesce(s.ended_at, n.now) END, changed_at = n.now, revision = s.revision + 1,
       waits_since = u.waits, retries_since = u.retries
  FROM (SELECT coalesce($2::timestamptz, clock_timestamp()) AS now) n,
       unnest($3::text[], $4::int[], $5::int[], $6::text[], $7::text[], $8::text[], $9::text[], $10::timestamptz[], $11::text[], $12::text[],
              $13::bytea[], $14::bytea[], $15::bigint[], $16::bigint[], $17::boolean[], $18::timestamptz[], $19::timestamptz[], $20::boolean[])
       AS u(key, run, version, state, stuck, step, text, since, awaits, content_type, data, progress, entries, position, ended, waits, retries, reopened)
 CROSS JOIN LATERAL (SELECT x.ctid AS at FROM {schema}.sagas x WHERE x.saga = $1 AND x.key = u.key AND x.run = u.run OFFSET 0) r
 WHERE s.ctid = r.at`

const historySQL = `
INSERT INTO {schema}.saga_history (saga, key, run, entry, at, kind, step, text, event, position, actor, reason)
SELECT $1, u.key, u.run, u.entry, coalesce($2::timestamptz, clock_timestamp()), u.kind, u.step, u.text, u.event::uuid, u.position, u.actor, u.reason
  FROM unnest($3::text[], $4::int[], $5::bigint[], $6::text[], $7::text[], $8::text[], $9::text[], $10::bigint[], $11::text[], $12::text[])
       AS u(key, run, entry, kind, step, text, event, position, actor, reason)`
