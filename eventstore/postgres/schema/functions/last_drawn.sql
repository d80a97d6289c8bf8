-- The last position that was handed out. PostgreSQL 18 answers a role without rights with NULL, as for an unused sequence.
CREATE OR REPLACE FUNCTION {schema}.last_drawn()
 RETURNS bigint
 LANGUAGE plpgsql
AS $function$
BEGIN
  IF NOT has_sequence_privilege('{schema}.log_position'::regclass, 'SELECT, USAGE') THEN
    RAISE EXCEPTION 'daybook: permission denied for sequence log_position: run GRANT SELECT ON SEQUENCE {schema}.log_position TO %',
      quote_ident(current_user) USING ERRCODE = 'insufficient_privilege';
  END IF;
  RETURN coalesce(pg_sequence_last_value('{schema}.log_position'::regclass), 0);
END $function$;
