-- Reports whether an SQL view has the form that Daybook generates: all rows of source, and all the columns that source
-- has in common with other, unchanged.
CREATE OR REPLACE FUNCTION {schema}.is_generated(reader regclass, source regclass, other regclass)
 RETURNS boolean
 LANGUAGE sql
 STABLE
 SET search_path TO 'pg_catalog', 'pg_temp'
 SET quote_all_identifiers TO 'off'
AS $function$
  SELECT NOT EXISTS (SELECT FROM pg_attribute a JOIN pg_attribute b ON b.attrelid = other AND b.attname = a.attname
                      WHERE a.attrelid = source AND a.attnum > 0 AND NOT a.attisdropped
                        AND a.attname NOT IN (SELECT attname FROM pg_attribute WHERE attrelid = reader))
     AND EXISTS (
       SELECT FROM pg_class t, pg_get_viewdef(reader) query, unnest(ARRAY['', quote_ident(t.relname) || '.']) qualifier,  -- before PostgreSQL 16
              LATERAL (SELECT format(E' SELECT %s\n   FROM %s', string_agg(qualifier || quote_ident(attname), E',\n    ' ORDER BY attnum), source)
                         FROM pg_attribute WHERE attrelid = reader AND attnum > 0) h(head)
        WHERE t.oid = source AND starts_with(query, head)
          -- The rest, without literals and punctuation, has nothing but the guards.
          AND regexp_replace(replace(substr(query, length(head) + 1), '{schema}'::regnamespace || '.', ''), '''[^'']*''|::\w+|[\s\d(),;]', '', 'g')
              ~ '^(WHERE(require_completeEXISTSSELECTFROMprojection_completecWHEREc\.consumer=ANDc\.version=)?(AND)?(require_row_security)?'
                '(ANDshows_tenant[\w"$.]*tenantplans_all_tenantsANDrequire_named_tenantplans_all_tenantsserves_tenants)?)?$')
$function$;
