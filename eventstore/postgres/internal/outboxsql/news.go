package outboxsql

const (
	// News returns the headers and the data only of rows that are one message of at most 4 KiB.
	News = `
SELECT o.last_position, o.topic, o.first_position, 0::bigint, o.recorded_at, o.id, o.partition, o.schema_version, o.flags, ''::text, o.key, o.type,
       o.content_type, o.tenant, o.correlation_id, o.causation_id, o.actor, CASE WHEN x.whole THEN o.headers END, CASE WHEN x.whole THEN o.data END
  FROM {schema}.outbox o,
       LATERAL (SELECT octet_length(o.data) + octet_length(o.headers) <= 4096 AS whole) x
 WHERE o.first_position >= $3::bigint AND o.first_position <= $2::bigint AND o.last_position > $1::bigint AND o.topic = ANY ($4::text[])
   AND o.first_position <= coalesce(nullif(current_setting('daybook.safe', true), ''), '0')::bigint
 ORDER BY o.first_position LIMIT $5`

	// BeforeNews has the settings of postgres.outboxSettingsSQL and outboxPlansSQL, for the same reasons.
	BeforeNews = `
SELECT set_config('plan_cache_mode', $3::text, true), set_config('enable_sort', 'off', true), set_config('enable_bitmapscan', 'off', true)` + requireNews

	// AfterNews follows the rows, so that a row that is missing from them is at or below its result.
	AfterNews = `SELECT s.outbox_cleaned` + requireNews

	requireNews = `
  FROM {schema}.store s WHERE s.singleton AND {schema}.require_history(greatest($1::bigint, s.outbox_cleaned), $2::bigint, 'outbox')`
)
