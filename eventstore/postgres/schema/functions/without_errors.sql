CREATE OR REPLACE FUNCTION {schema}.without_errors(workers jsonb, until timestamp with time zone)
 RETURNS jsonb
 LANGUAGE sql
 STABLE
AS $function$
  SELECT coalesce(jsonb_agg(CASE WHEN (w #>> '{last_error,at}')::timestamptz <= until
                                 THEN jsonb_set(w, '{last_error,error}', '"[erased]"') ELSE w END ORDER BY n), '[]')
    FROM jsonb_array_elements(workers) WITH ORDINALITY AS x(w, n)
$function$;
