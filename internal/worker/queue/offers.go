package queue

import (
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/worker/registry"
)

// Dispatchers of release b12a9cb share commands through the table command_offers. A command that has a row there cannot
// be claimed from the queue. Only the leader adds and withdraws offers.

// OwnerSuffix marks the lease of a dispatcher that reads the queue. The trigger fence_older_dispatcher checks the others.
const OwnerSuffix = "+queue"

// offerClaimedSQL is true if a dispatcher of release b12a9cb may be running the command of the offer o.
const offerClaimedSQL = `(o.expires_at BETWEEN clock_timestamp() AND clock_timestamp() + interval '25 hours')`

// OlderLeadsSQL is true while a dispatcher of release b12a9cb holds the lease.
var OlderLeadsSQL = `coalesce(` + registry.DispatcherOwnerSQL + ` ~ '/[0-9]+/[0-9a-f]{12}$', false)`

// WithdrawOffers removes the offers that nobody has claimed, unless the lease has passed the fencing token epoch.
func (t Table) WithdrawOffers(b *pgx.Batch, epoch int64) {
	const sql = `DELETE FROM {schema}.command_offers o WHERE NOT ` + offerClaimedSQL + ` AND $1 = ` + registry.DispatcherEpochSQL
	b.Queue(t.sql(sql), epoch)
}

// ReadOffers reads the positions of all offers.
func (t Table) ReadOffers(b *pgx.Batch, positions *[]int64) {
	const sql = `SELECT ARRAY(SELECT o.position FROM {schema}.command_offers o)`
	b.Queue(t.sql(sql)).QueryRow(func(row pgx.Row) error { return row.Scan(positions) })
}

// Offer offers commands that wait for a handler. It leaves out the types in handled, and those that a dispatcher has
// announced within announcedFor.
func (t Table) Offer(b *pgx.Batch, epoch int64, handled []string, announcedFor time.Duration) {
	b.Queue(t.sql(offerSQL), epoch, append([]string{}, handled...), announcedFor.Microseconds())
}

// offerSQL leaves out an undo until the command that it undoes has finished, because the claimant would not wait.
var offerSQL = `
INSERT INTO {schema}.command_offers (epoch, position, type, rank)
SELECT $1::bigint, q.position, l.type, q.position FROM (SELECT DISTINCT type FROM {schema}.command_lanes WHERE type <> ALL ($2::text[])) l, LATERAL (
  SELECT q.position FROM {schema}.queued_commands q WHERE q.type = l.type AND q.handover_until IS NOT NULL
     AND (q.due_at IS NOT NULL AND q.line <> 4 AND NOT ` + ClaimedSQL + `) IS TRUE
     AND (SELECT o.finished_at IS NOT NULL OR o.retry_at > clock_timestamp() FROM {schema}.operations o WHERE o.id = q.id) IS NOT TRUE
     AND (SELECT true FROM {schema}.saga_commands c JOIN {schema}.queued_commands u ON u.id = c.undoes WHERE c.command = q.id LIMIT 1) IS NULL
   ORDER BY q.handover_until LIMIT 100) q
 WHERE $1 = ` + registry.DispatcherEpochSQL + `
   AND (SELECT t.paused_at IS NOT NULL OR t.handled_at > clock_timestamp() - ` + intervalSQL("$3::bigint") + `
          FROM {schema}.command_types t WHERE t.type = l.type) IS NOT TRUE
    ON CONFLICT DO NOTHING`

// FollowOffers finds what has become of offered commands. It moves the finished ones to the line Check, and reads the
// types of those that a dispatcher has taken.
func (t Table) FollowOffers(b *pgx.Batch, positions []int64, taken *[]string) {
	b.Queue(t.sql(takenOffersSQL), positions).QueryRow(func(row pgx.Row) error { return row.Scan(taken) })
	b.Queue(t.sql(finishedOffersSQL), positions)
}

const takenOffersSQL = `
SELECT ARRAY(SELECT DISTINCT q.type FROM {schema}.queued_commands q WHERE q.position = ANY ($1::bigint[])
                AND (SELECT ` + offerClaimedSQL + ` FROM {schema}.command_offers o WHERE o.position = q.position) IS NOT FALSE)`

var finishedOffersSQL = toCheckSQL(`
SELECT q.position FROM {schema}.queued_commands q WHERE q.position = ANY ($1::bigint[]) AND (q.due_at IS NOT NULL AND NOT ` + ClaimedSQL + `) IS TRUE
   AND (SELECT o.finished_at FROM {schema}.operations o WHERE o.id = q.id) IS NOT NULL`)

// TouchOffers tells a leader of release b12a9cb that a process has the handlers of the types, so that it does not fail
// their commands. It reads the first open offer of each type into first, and claims those in known for a moment.
func (t Table) TouchOffers(b *pgx.Batch, types []string, known []int64, first *[]int64) {
	b.Queue(t.sql(touchOffersSQL), types, known).QueryRow(func(row pgx.Row) error { return row.Scan(first) })
}

// touchOffersSQL leaves a second between two claims, in which the leader may give up its lease for the command. The
// leader looks at its offers ten times a second.
var touchOffersSQL = `
WITH first AS MATERIALIZED (
  SELECT min(o.position) AS position FROM {schema}.command_offers o WHERE o.type = ANY ($1::text[]) AND o.token IS NULL AND ` + OlderLeadsSQL + ` GROUP BY o.type),
touched AS (
  UPDATE {schema}.command_offers SET expires_at = clock_timestamp() + interval '400 milliseconds' WHERE position = ANY (ARRAY(
    SELECT o.position FROM {schema}.command_offers o WHERE o.position = ANY ($2::bigint[]) AND o.position IN (SELECT position FROM first)
       AND o.token IS NULL AND o.expires_at < clock_timestamp() - interval '1 second' FOR UPDATE SKIP LOCKED)))
SELECT ARRAY(SELECT position FROM first)`
