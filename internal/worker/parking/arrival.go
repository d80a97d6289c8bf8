package parking

import (
	"context"
	"encoding/json"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// Tenant changes the blocked keys of one tenant during its move. Unless a method says otherwise, the caller fences the
// consumers that it concerns.
type Tenant struct{ Schema, Name string }

func (t Tenant) sql(text string) string { return pgsql.Expand(text, t.Schema) }

// Wait is an event that a consumer has yet to apply, or with a zero Event, the place at which its key is blocked.
type Wait struct {
	Consumer, Key string
	Position      int64 // in the source
	Event         EventRef
	HasEffects    bool
}

// waitsSQL is a FROM item for a []Wait in the parameter $2.
const waitsSQL = `jsonb_to_recordset($2::text::jsonb) w("Consumer" text, "Key" text, "Position" bigint, "Event" jsonb, "HasEffects" boolean)`

func (t Tenant) withWaits(ctx context.Context, db pgsql.DB, sql string, waits []Wait) (int64, error) {
	list, err := json.Marshal(pgsql.NotNull(waits))
	if err != nil {
		return 0, err
	}
	tag, err := db.Exec(ctx, t.sql(sql), t.Name, string(list))
	return tag.RowsAffected(), err
}

// Carry lists events before they are stored, and returns how many were not listed yet. It needs no fence.
func (t Tenant) Carry(ctx context.Context, db pgsql.DB, waits []Wait) (int64, error) {
	return t.withWaits(ctx, db, `
INSERT INTO {schema}.carried_events (consumer, stream_id, stream_version, tenant, sequence, source_position, has_effects)
SELECT w."Consumer", w."Event" ->> 'Stream', (w."Event" ->> 'Version')::bigint, $1, w."Key", w."Position", w."HasEffects"
  FROM `+waitsSQL+` ON CONFLICT DO NOTHING`, waits)
}

// KeepCarried removes the events from the list that the source has applied or discarded meanwhile. blocked has the keys
// that are still blocked there. It needs no fence.
func (t Tenant) KeepCarried(ctx context.Context, db pgsql.DB, blocked []Wait) error {
	_, err := t.withWaits(ctx, db, `
DELETE FROM {schema}.carried_events c WHERE c.tenant = $1 AND NOT EXISTS (
  SELECT FROM `+waitsSQL+` WHERE w."Consumer" = c.consumer AND w."Key" = c.sequence AND w."Position" <= c.source_position)`, blocked)
	return err
}

// isCarried is true if the dead letter l has failed with [ErrCarried]. That is its first failure, unless a rebuild had
// deferred its event.
var isCarried = carriedText + " = ANY (l.first_errors || l.errors)"

// carriedText is ErrCarried as an SQL literal.
var carriedText = "$text$" + ErrCarried.Error() + "$text$"

const isOpenOfTenant = `l.state IN ('retrying', 'parked') AND {schema}.tenant_of(l.sequence) = $1`

// isSettled is true if the event of the carried dead letter l is no longer listed.
const isSettled = `NOT EXISTS (SELECT FROM {schema}.carried_events c
  WHERE c.stream_id = l.stream_id AND c.stream_version = l.stream_version AND c.consumer = l.consumer)`

// LetterOfSQL selects the open dead letter of the row p of the table parked. Its columns are id, carried, which is true
// if it has failed with [ErrCarried], and settled, which is true if [Tenant.Release] would remove it. id is that of the
// key's first waiting event, at which a move blocks the key.
func LetterOfSQL(p string) string {
	id := `coalesce(CASE WHEN l.position > ` + p + `.first_position THEN ` + eventlog.AtSQL("e.id", p+".first_position") + ` END, l.id) AS id`
	return `SELECT ` + id + `, ` + isCarried + ` AS carried, ` + isSettled + ` AS settled FROM {schema}.letters l
 WHERE l.consumer = ` + p + `.consumer AND l.version = ` + p + `.version AND l.topic = ` + p + `.topic AND l.sequence = ` + p + `.sequence
   AND l.state IN ('retrying', 'parked') LIMIT 1`
}

// Release lets the keys of a consumer of the log drain whose carried event is no longer listed.
func (t Tenant) Release(ctx context.Context, tx pgx.Tx, o Owner) error {
	_, err := tx.Exec(ctx, t.sql(`
WITH removed AS (
  DELETE FROM {schema}.letters l WHERE l.consumer = $2 AND l.version = $3 AND `+isOpenOfTenant+` AND `+isCarried+` AND `+isSettled+`
  RETURNING l.sequence)
UPDATE {schema}.parked p SET state = 'draining', due_at = NULL, queued = p.queued + 1
 WHERE p.consumer = $2 AND p.version = $3 AND p.topic = '' AND p.sequence IN (SELECT sequence FROM removed)`), t.Name, o.Consumer, o.Version)
	return err
}

// failurePage is the number of dead letters that [Tenant.CopyFailures] holds in memory.
const failurePage = 200

// CopyFailures gives the carried dead letters the failures of those that wait for an operator in the source. The others
// keep [ErrCarried] as their last failure. It needs no fence.
func (t Tenant) CopyFailures(ctx context.Context, tx pgx.Tx, source pgsql.DB, sourceSchema string, owners []Owner) error {
	if _, err := tx.Exec(ctx, t.sql(`
UPDATE {schema}.letters l SET errors = ARRAY[`+carriedText+`] WHERE `+isOpenOfTenant+` AND `+isCarried), t.Name); err != nil {
		return err
	}
	for _, o := range owners {
		for after := int64(0); ; {
			var failures *string
			err := source.QueryRow(ctx, pgsql.Expand(failuresSQL, sourceSchema), t.Name, o.Consumer, o.Version, after, failurePage).Scan(&after, &failures)
			if err != nil {
				return err
			} else if failures == nil {
				break
			}
			if _, err := tx.Exec(ctx, t.sql(setFailuresSQL), t.Name, o.Consumer, *failures); err != nil {
				return err
			}
		}
	}
	return nil
}

const failuresSQL = `
SELECT coalesce(max(f.position), 0), jsonb_agg(f)::text FROM (
  SELECT l.position, l.id, l.stream_id, l.stream_version, l.kind, l.attempts, l.round, l.fingerprint, l.errors, l.first_errors,
         l.first_failed_at, l.last_failed_at, l.handler, l.program
    FROM {schema}.letters l WHERE l.consumer = $2 AND l.version = $3 AND l.position > $4 AND l.state = 'parked' AND ` + isOpenOfTenant + `
   ORDER BY l.position LIMIT $5) f`

var setFailuresSQL = `
UPDATE {schema}.letters l
   SET kind = f.kind, attempts = f.attempts, round = f.round, fingerprint = f.fingerprint, errors = array_remove(f.errors, ` + carriedText + `),
       first_errors = array_remove(f.first_errors, ` + carriedText + `) || ` + carriedText + `::text,
       first_failed_at = f.first_failed_at, last_failed_at = f.last_failed_at, handler = f.handler, program = f.program
  FROM jsonb_populate_recordset(NULL::{schema}.letters, $3::text::jsonb) f
 WHERE l.consumer = $2 AND (l.id, l.stream_id, l.stream_version) = (f.id, f.stream_id, f.stream_version) AND ` + isOpenOfTenant

// Resume retries the carried dead letters of a consumer that were not waiting for an operator in the source.
func (t Tenant) Resume(ctx context.Context, tx pgx.Tx, o Owner) error {
	var keys []string
	err := tx.QueryRow(ctx, t.sql(`
SELECT array_agg(l.sequence) FROM {schema}.letters l
 WHERE l.consumer = $2 AND l.version = $3 AND `+isOpenOfTenant+` AND `+carriedText+` = ANY (l.errors)`), t.Name, o.Consumer, o.Version).Scan(&keys)
	if err != nil || len(keys) == 0 {
		return err
	}
	b := &pgx.Batch{}
	o.RetryNow(b, keys, false)
	return tx.SendBatch(ctx, b).Close()
}

// Drop removes the tenant's blocked keys from a consumer, with their open dead letters and queued messages.
func (t Tenant) Drop(ctx context.Context, tx pgx.Tx, o Owner) error {
	const own = ` l WHERE l.consumer = $2 AND l.version = $3 AND {schema}.tenant_of(l.sequence) = $1`
	_, err := tx.Exec(ctx, t.sql(`
WITH keys AS (DELETE FROM {schema}.parked`+own+`), queued AS (DELETE FROM {schema}.held`+own+`)
DELETE FROM {schema}.letters`+own+` AND l.state IN ('retrying', 'parked')`), t.Name, o.Consumer, o.Version)
	return err
}

// CarryMessages blocks a key of a consumer of a topic. The first message becomes its dead letter, and the others wait
// behind it. Their positions must ascend, and be those of no other message. The caller fences o.
func (o Owner) CarryMessages(ctx context.Context, tx pgx.Tx, first Failure, queued []eventstore.RecordedEvent) error {
	key := Key{PartitionKey: first.Message.PartitionKey}
	c := (&Set{owner: o}).Change()
	c.Park(first)
	for _, m := range queued {
		c.Skip(key, m.Position)
		c.Hold(Held{Key: key, Message: m, Present: true})
	}
	b := &pgx.Batch{}
	c.Queue(b)
	return tx.SendBatch(ctx, b).Close()
}
