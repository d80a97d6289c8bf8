-- The failed attempts of an asynchronous command that waits for a retry. Its latest error is in the column reason.
-- The columns keep their values when the command finishes. Older programs ignore them.
--
-- Serves programs from version 4 on.

ALTER TABLE {schema}.operations
  ADD COLUMN failures      int NOT NULL DEFAULT 0,
  ADD COLUMN failing_since timestamptz, -- the first failure
  ADD COLUMN retry_at      timestamptz; -- the next attempt

CREATE INDEX operations_retrying ON {schema}.operations (failing_since) WHERE failing_since IS NOT NULL AND finished_at IS NULL;
