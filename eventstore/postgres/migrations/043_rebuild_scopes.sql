-- Lets a worker rebuild the rows of one stream or tenant in place.
--
-- Serves programs from version 33 on.

ALTER TABLE {schema}.projection_checks ADD COLUMN scope text NOT NULL DEFAULT '';  -- a rebuild of the 'stream' or 'tenant' in repair_key, or for 'erasures'
ALTER TABLE {schema}.projection_checks ADD COLUMN rebuilt text NOT NULL DEFAULT '';  -- the scope that was used: 'stream', 'tenant' or 'everything'
