package commands

import "github.com/daybook-go/daybook/internal/worker/registry"

// The statements of the leader.
const (
	horizonSQL = `SELECT coalesce(pg_sequence_last_value($1::text::regclass), 0)`

	offerSQL = `
INSERT INTO {schema}.command_offers (epoch, position, type, rank)
SELECT $1::bigint, * FROM unnest($2::bigint[], $3::text[], $4::bigint[]) ON CONFLICT DO NOTHING`

	// As with leases, an impossibly late expiry means that the clock was set back, so the claim counts as expired.
	unclaimedCondition = `o.expires_at NOT BETWEEN clock_timestamp() AND clock_timestamp() + interval '25 hours'`

	withdrawAllSQL = `
DELETE FROM {schema}.command_offers o
 WHERE ` + unclaimedCondition + ` AND $1 = (SELECT g.epoch FROM {schema}.segments_of('commands', 1) g WHERE g.segment = 0)`
	withdrawSQL = withdrawAllSQL + ` AND o.position = $2 RETURNING o.position`

	offerStatesSQL = `
SELECT u.position, coalesce(
       (SELECT CASE WHEN ` + unclaimedCondition + ` THEN 'open' ELSE 'claimed' END FROM {schema}.command_offers o WHERE o.position = u.position),
       (SELECT CASE WHEN o.finished_at IS NOT NULL THEN 'finished' END FROM {schema}.operations o WHERE o.id = u.id::uuid), 'missing')
  FROM unnest($1::bigint[], $2::text[]) AS u(position, id)`
)

// The statements of the processes that claim offers.
const (
	claimSQL = `
UPDATE {schema}.command_offers SET token = gen_random_uuid(), expires_at = clock_timestamp() + make_interval(secs => $5)
 WHERE position = ANY (ARRAY(
  SELECT o.position FROM {schema}.command_offers o
   WHERE ` + unclaimedCondition + ` AND o.type = ANY ($1::text[]) AND $2::text <> ALL (o.declined) AND o.position <> ALL ($3::bigint[])
     AND o.epoch = ` + registry.DispatcherEpochSQL + `
   ORDER BY o.rank LIMIT $4 FOR UPDATE SKIP LOCKED))
RETURNING position, token::text, (SELECT was.token IS NOT NULL FROM {schema}.command_offers was WHERE was.position = command_offers.position)`

	ownClaimsCondition = ` WHERE position = ANY ($1::bigint[]) AND token = ANY ($2::text[]::uuid[])`

	// renewClaimsSQL runs on the connection for leases, so it must not wait for a lock.
	renewClaimsSQL = `
UPDATE {schema}.command_offers SET expires_at = clock_timestamp() + make_interval(secs => $3)
 WHERE position = ANY (ARRAY(SELECT position FROM {schema}.command_offers` + ownClaimsCondition + ` FOR UPDATE SKIP LOCKED))
RETURNING position`

	completeClaimsSQL = `DELETE FROM {schema}.command_offers` + ownClaimsCondition + ` RETURNING position`

	releaseClaimsSQL = `
UPDATE {schema}.command_offers SET token = NULL, expires_at = '-infinity',
       declined = CASE WHEN position = ANY ($3::bigint[]) THEN declined || $4::text ELSE declined END` + ownClaimsCondition
)
