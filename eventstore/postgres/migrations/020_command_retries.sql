-- The failed attempts of an asynchronous command that waits for a retry. Its latest error is in the column reason.
-- The columns keep their values when the command finishes. Older programs ignore them.
--
-- The columns have no index, because building one would scan the table while it is locked. Readers find the commands
-- in the outbox, after the dispatcher's checkpoint.
--
-- Serves programs from version 4 on.

ALTER TABLE {schema}.operations
  ADD COLUMN failures      int NOT NULL DEFAULT 0,
  ADD COLUMN failing_since timestamptz, -- the first failure
  ADD COLUMN retry_at      timestamptz; -- the next attempt
