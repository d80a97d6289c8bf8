-- A deleted stream is closed. That is checked first, so that a role with an earlier release's grants can use open streams.
CREATE OR REPLACE FUNCTION {schema}.is_deleted(stream text)
 RETURNS boolean
 LANGUAGE plpgsql
 STABLE
AS $function$
BEGIN
  IF NOT EXISTS (SELECT FROM {schema}.streams s WHERE s.stream_id = stream AND s.closed) THEN RETURN false; END IF;
  RETURN EXISTS (SELECT FROM {schema}.erasures e WHERE e.subject = {schema}.deletion_subject(stream));
END $function$;
