-- Returns the sagas that have rows, whether or not they are registered. With their names, a statement can find a range
-- of keys in the primary keys. It reads one index entry per saga and table.
CREATE OR REPLACE FUNCTION {schema}.stored_sagas()
 RETURNS text[]
 LANGUAGE sql
 STABLE
AS $function$
  WITH RECURSIVE n(name) AS (
    SELECT ''::text COLLATE "C"
    UNION ALL
    SELECT least((SELECT min(saga) FROM {schema}.sagas WHERE saga > n.name), (SELECT min(saga) FROM {schema}.saga_history WHERE saga > n.name),
                 (SELECT min(saga) FROM {schema}.saga_commands WHERE saga > n.name), (SELECT min(saga) FROM {schema}.saga_inputs WHERE saga > n.name))
      FROM n WHERE n.name IS NOT NULL)
  SELECT array_agg(name) FROM n WHERE name IS NOT NULL
$function$;
