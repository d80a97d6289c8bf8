-- Who paused, rebuilt or switched a projection, and why.
--
-- Serves programs from version 4 on.
--
-- There is no foreign key, because the history outlives a dropped version.
CREATE TABLE {schema}.projection_actions (
  id       uuid PRIMARY KEY,           -- of a verification, also its ID in projection_checks
  consumer text COLLATE "C" NOT NULL,
  version  int  NOT NULL,              -- 0: the action named none
  action   text NOT NULL,
  actor    text NOT NULL,
  reason   text NOT NULL,
  at       timestamptz NOT NULL DEFAULT clock_timestamp()
);
CREATE INDEX projection_actions_history ON {schema}.projection_actions (consumer, at);

-- Existing roles need no new grants.
SELECT {schema}.copy_grants('{schema}.letter_actions', '{schema}.projection_actions');

-- Lists the latest discards. Only operator actions and projection switches write this table, so the lock delays nothing else.
CREATE INDEX letter_actions_history ON {schema}.letter_actions (at, consumer, action) WHERE what <> 'redrive';
