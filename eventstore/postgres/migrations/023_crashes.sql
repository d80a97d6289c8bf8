-- Restarts without progress, and the messages that were being handled when a process died. Older programs ignore both.
--
-- Serves programs from version 4 on.

-- A row is written before a handler is called and deleted after it returns, but only for a while after a crash.
CREATE TABLE {schema}.suspects (
  id       uuid PRIMARY KEY DEFAULT gen_random_uuid(),
  consumer text COLLATE "C" NOT NULL,
  version  int      NOT NULL,
  messages bigint[] NOT NULL, -- hashes of their IDs
  deaths   int      NOT NULL, -- includes the call that the row was written for
  owner    text     NOT NULL, -- the process that makes that call; '' if there is no call
  noted_at timestamptz NOT NULL DEFAULT clock_timestamp()
) WITH (autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 1000);

-- Existing roles need no new grants.
SELECT {schema}.copy_grants('{schema}.segments', '{schema}.suspects');

ALTER TABLE {schema}.segments
  ADD COLUMN restarts     int NOT NULL DEFAULT 0,                   -- takeovers in a row of a lease that was not released
  ADD COLUMN restarted_at timestamptz NOT NULL DEFAULT '-infinity', -- the latest of them; a later commit voids the count
  ADD COLUMN settles_at   timestamptz NOT NULL DEFAULT '-infinity'; -- so does a lease that is renewed beyond this time
