-- Identity columns whose sequence is behind their rows, as after logical replication. It scans their tables, and
-- omits sequences that the caller may not read.
CREATE OR REPLACE FUNCTION {schema}.lagging_identities()
 RETURNS TABLE(sequence text, used bigint)
 LANGUAGE sql
 SET jit TO 'off'
AS $function$
  SELECT x.sequence, x.used
    FROM (VALUES (pg_get_serial_sequence('{schema}.letter_actions', 'action'), (SELECT max(a.action) FROM {schema}.letter_actions a)),
                 (pg_get_serial_sequence('{schema}.timers', 'id'), (SELECT max(t.id) FROM {schema}.timers t)),
                 (pg_get_serial_sequence('{schema}.saga_inputs', 'input'), (SELECT max(i.input) FROM {schema}.saga_inputs i WHERE i.run > 0))) AS x(sequence, used)
   WHERE CASE WHEN has_sequence_privilege(x.sequence, 'SELECT') THEN x.used > coalesce(pg_sequence_last_value(x.sequence::regclass), 0) END
$function$;
