-- Redacts the texts in sagas.progress. The pattern works on JSON text, because jsonb rejects \u0000.
CREATE OR REPLACE FUNCTION {schema}.redacted_progress(progress bytea)
 RETURNS bytea
 LANGUAGE sql
 IMMUTABLE
AS $function$
  SELECT convert_to(regexp_replace(convert_from(progress, 'UTF8'),
    '([{,]"(?:text":"(?:(?:failed|expired|refused): )?|stuck:(?:[^"\\]|\\.)*":"[a-z_]*\\n|standing:(?:[^"\\]|\\.)*":"))(?:[^"\\]|\\.)*"',
    '\1[erased]"', 'g'), 'UTF8')
$function$;
