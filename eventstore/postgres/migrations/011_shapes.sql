-- The shapes of stored events, saga state and queued commands, which the start-up check compares with the code.
--
-- Serves programs from version 4 on.
--
-- A record holds field names and types, and no stored value. If a row is deleted, the next check derives it again from
-- the stored payloads.
CREATE TABLE {schema}.shapes (
  scope    text COLLATE "C" PRIMARY KEY,  -- an aggregate, a consumer of other events, a saga's state, or the commands
  revision bigint NOT NULL,               -- detects concurrent checks
  record   jsonb  NOT NULL
);

-- Existing roles need no new grants.
SELECT {schema}.copy_grants('{schema}.consumers', '{schema}.shapes');
