-- The findings of each application, for `daybook check` and the console.
--
-- Serves programs from version 4 on.
--
-- The newest row of a program and kind is current. Older rows show which releases have started before.
CREATE TABLE {schema}.findings (
  program    text COLLATE "C",      -- the import path of the main package
  wiring     text COLLATE "C",      -- a hash of the registered names
  kind       text COLLATE "C",      -- the group of checks, such as start or audit
  checked_at timestamptz NOT NULL,
  list       jsonb       NOT NULL,  -- holds names, and no stored value
  PRIMARY KEY (program, wiring, kind)
);

-- Existing roles need no new grants.
SELECT {schema}.copy_grants('{schema}.consumers', '{schema}.findings');
