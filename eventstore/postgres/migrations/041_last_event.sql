-- Lets an append check that a stream still ends with the event that a cached state includes, without reading the log.
--
-- Serves programs from version 33 on.

ALTER TABLE {schema}.streams ADD COLUMN last_event uuid;  -- the last event that a group commit stored; later ones may exist
