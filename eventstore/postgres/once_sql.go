package postgres

const (
	secretSQL = `SELECT s.secret FROM {schema}.store s WHERE s.singleton`

	lockKeySQL = `SELECT pg_advisory_xact_lock($1::bigint)`

	// lockKeyOneSQL locks a key and an existing stream. If the stream does not exist, the key may stay unlocked. That
	// is safe, because the append is then rejected and stores nothing.
	lockKeyOneSQL = `
SELECT s.version, s.closed FROM (SELECT pg_advisory_xact_lock($2::bigint) OFFSET 0) AS k, {schema}.streams s WHERE s.stream_id = $1 FOR NO KEY UPDATE OF s`

	holdKeySQL = `SELECT pg_try_advisory_xact_lock($1::bigint)`

	firstOutcomeSQL = `
SELECT o.call, o.request, o.kind, o.code, o.reason, o.content_type, o.result, o.streams, o.versions, o.events, o.stored_at
  FROM {schema}.outcomes o WHERE o.scope = $1 AND o.key = $2 LIMIT 1`

	// storeOutcomeSQL is the common part of the statements that store an outcome. They run after the key is locked, so
	// they see the outcome of any transaction that held the lock before. Such an outcome aborts the transaction,
	// including its append. A lookup in a separate statement or inside the function would cost more. The table rejects
	// an unknown value of part.
	storeOutcomeSQL = `
INSERT INTO {schema}.outcomes (part, scope, key, call, request, kind, code, reason, content_type, result, streams, versions, events, stored_at)
SELECT (SELECT t.turn % 2 FROM {schema}.outcome_turn t WHERE t.singleton), $1::text, $2::text, $3::uuid, $4::bytea, $5::smallint, $6::text, $7::text,
       $8::text, $9::bytea, $10::text[], $11::bigint[], $12::int[], coalesce($13::timestamptz, clock_timestamp())
 WHERE (SELECT {schema}.refuse_known_key() FROM {schema}.outcomes o WHERE o.scope = $1 AND o.key = $2 LIMIT 1) IS NULL`

	// storeOutcomeAloneSQL stores the outcome of a command without writes.
	storeOutcomeAloneSQL = storeOutcomeSQL + `
RETURNING stored_at`

	// These statements store the outcome only if the preceding append was accepted. $10 to $12 are the streams, their
	// versions after the append, and their event counts. Each stream is locked, so it has a row. The row must have that
	// version and, if events were appended, must have been written by this transaction. The variant for several streams
	// is planned on every call unless a generic plan is forced.
	storeOutcomeOneSQL = storeOutcomeSQL + `
   AND EXISTS (
  SELECT FROM {schema}.streams s
   WHERE s.stream_id = ($10::text[])[1] AND s.version = ($11::bigint[])[1] AND (($12::int[])[1] = 0 OR s.xmin = pg_current_xact_id()::xid))
RETURNING stored_at`

	storeOutcomeManySQL = storeOutcomeSQL + `
   AND NOT EXISTS (
  SELECT FROM unnest($10::text[], $11::bigint[], $12::int[]) AS u(stream_id, version, n)
    LEFT JOIN LATERAL (SELECT x.version, x.xmin FROM {schema}.streams x WHERE x.stream_id = u.stream_id LIMIT 1) s ON true
   WHERE coalesce(s.version <> u.version OR u.n > 0 AND s.xmin <> pg_current_xact_id()::xid, true))
RETURNING stored_at`

	// A rotation removes the keys stored before the previous rotation. An unfinished asynchronous command from that
	// time may have taken effect just before its dispatcher died, and only its key prevents a second effect. In that
	// case the statement skips the rotation and returns NULL.
	turnOutcomesSQL = `
SELECT CASE WHEN c.now >= t.since + $1::interval * 1.25 AND t.since > (
              SELECT o.recorded_at FROM {schema}.outbox o
               WHERE o.topic = 'commands' AND o.first_position > (
                       SELECT g.floor FROM {schema}.segments g WHERE g.consumer = 'commands' AND g.version = 1 AND g.segment = 0)
               ORDER BY o.first_position LIMIT 1)
            THEN NULL ELSE {schema}.turn_outcomes($1::interval, c.now) END
  FROM {schema}.outcome_turn t, (SELECT coalesce($2::timestamptz, clock_timestamp()) AS now) c WHERE t.singleton`
)
