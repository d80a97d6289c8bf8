-- A redrive records which messages existed when it began, so that it also covers those behind its dead letters.
--
-- Serves programs from version 55 on.

ALTER TABLE {schema}.redrives
  ADD through bigint;  -- the last position that was drawn when its first item ended
