-- Lets a view wait before a commit that it cannot apply whole, and limits the size of a commit.
--
-- Serves programs from version 71 on.

-- The commit before which the projection, or the tenant of the key, waits for this key.
ALTER TABLE {schema}.parked ADD COLUMN holds_from bigint;
CREATE INDEX parked_holders ON {schema}.parked (consumer, version) WHERE holds_from IS NOT NULL;

-- A reader finds the other rows by looking 20,000 positions ahead.
CREATE INDEX joined_appends_wide ON {schema}.joined_appends (last_position) WHERE last_position - first_position >= 20000;

-- Precedes each append in a transaction that may have several. A view applies all of them in one transaction.
CREATE FUNCTION {schema}.admit_events(events bigint, bytes bigint) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
  earlier bigint[] := coalesce(nullif(current_setting('daybook.admitted_{tag}', true), ''), '{0,0}');
BEGIN
  events := events + earlier[1];
  bytes := bytes + earlier[2];
  IF events > 20000 OR bytes > 512 << 20 THEN
    RAISE EXCEPTION 'daybook: the transaction is too large for a view to apply it whole' USING ERRCODE = 'DB015',
      DETAIL = format('%s events, %s bytes', events, bytes);
  END IF;
  RETURN set_config('daybook.admitted_{tag}', ARRAY[events, bytes]::text, true);
END $$;
GRANT EXECUTE ON FUNCTION {schema}.admit_events(bigint, bigint) TO PUBLIC;
