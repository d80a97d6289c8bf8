-- Asynchronous commands that have to wait. The dispatcher's checkpoint passes them, and any process may claim them.
--
-- Serves programs from version 33 on.

-- A copy of the outbox message, with the state of its wait. The latest error is in the table operations, where an
-- erasure redacts it.
CREATE TABLE {schema}.queued_commands (
  position       bigint PRIMARY KEY,         -- in the outbox
  id             uuid NOT NULL,
  recorded_at    timestamptz NOT NULL,
  changed_at     timestamptz NOT NULL,       -- when the wait began, by the clock that due_at uses
  due_at         timestamptz,                -- when it may be claimed; NULL while it waits for an earlier command
  deadline       timestamptz,
  claim          uuid,                       -- the dispatcher that runs it
  claimed_until  timestamptz,
  failing_since  timestamptz,
  handover_until timestamptz,                -- the end of its wait for a process with other code
  hung_through   bigint NOT NULL,            -- if not 0, the commands of its key up to this position share time_left
  time_left      interval NOT NULL,
  spent          interval NOT NULL,          -- of a timeout that its attempts share
  failures       int NOT NULL,
  partition      int NOT NULL,
  schema_version int NOT NULL,
  flags          int NOT NULL,
  line           smallint NOT NULL,          -- 0 urgent, 1 normal, 2 bulk, 3 retry, 4 to be checked without a call of its handler
  behind         boolean NOT NULL,           -- an earlier command of its key is in this table
  used_up        boolean NOT NULL,           -- it fails when it is due
  cancelled      boolean NOT NULL,           -- by an operator
  declined       uuid[] NOT NULL,            -- the dispatchers that cannot run it
  owner          text COLLATE "C" NOT NULL,  -- the tenant; '' in a store without tenants
  key            text COLLATE "C" NOT NULL,
  type           text COLLATE "C" NOT NULL,
  content_type   text COLLATE "C" NOT NULL,
  tenant         text COLLATE "C" NOT NULL,
  correlation_id text COLLATE "C" NOT NULL,
  causation_id   text COLLATE "C" NOT NULL,
  actor          text COLLATE "C" NOT NULL,
  headers        bytea NOT NULL,
  data           bytea NOT NULL
) WITH (fillfactor = 80, autovacuum_vacuum_scale_factor = 0.02, autovacuum_vacuum_threshold = 1000);
-- No index has the columns of a claim, so that claiming a row can leave the indexes as they are.
CREATE INDEX queued_commands_due ON {schema}.queued_commands (type, owner, line, due_at, position) WHERE due_at IS NOT NULL;
CREATE INDEX queued_commands_key ON {schema}.queued_commands (key, position);
CREATE INDEX queued_commands_id ON {schema}.queued_commands (id);
CREATE INDEX queued_commands_deadline ON {schema}.queued_commands (deadline) WHERE deadline IS NOT NULL AND due_at IS NOT NULL AND line <> 4;
CREATE INDEX queued_commands_failing ON {schema}.queued_commands (failing_since) WHERE failing_since IS NOT NULL;
CREATE INDEX queued_commands_handover ON {schema}.queued_commands (type, handover_until, position) WHERE handover_until IS NOT NULL;

-- A lane is the commands of one type and tenant. It has a row at least while one of its commands has a due_at.
CREATE TABLE {schema}.command_lanes (
  type         text COLLATE "C" NOT NULL,
  owner        text COLLATE "C" NOT NULL,
  opened_at    timestamptz,  -- NULL unless the circuit breaker is open
  probe_at     timestamptz,  -- when the open breaker admits the next attempt
  recovered_at timestamptz,  -- when the breaker closed after an outage
  retries_at   timestamptz,  -- when the retry budget admits retries again
  PRIMARY KEY (type, owner)
);

-- One process at a time, the keeper, runs the commands under a bus.Limit. It holds the rows of all types of the limit.
CREATE TABLE {schema}.command_types (
  type        text COLLATE "C" PRIMARY KEY,
  paused_at   timestamptz,       -- NULL unless an operator has paused the type
  handled_at  timestamptz,       -- when a dispatcher last reported that it can run the waiting commands
  concurrency int,               -- of the type's limit; NULL without such a bound
  per_second  double precision,  -- likewise
  keeper      uuid,              -- NULL after a release
  kept_until  timestamptz,       -- the end of the keeper's lease
  starts_at   timestamptz,       -- when the rate lets the next keeper start an attempt
  wanted_by   uuid,              -- the process that gets the limit next, because the keeper does not run its commands
  wanted_at   timestamptz        -- when that process last asked
);

-- Existing roles need no new grants.
SELECT {schema}.copy_grants('{schema}.operations', '{schema}.queued_commands'),
       {schema}.copy_grants('{schema}.operations', '{schema}.command_lanes'),
       {schema}.copy_grants('{schema}.operations', '{schema}.command_types');

-- An action can concern a whole type, or all commands that match a filter. Its command is then the nil UUID.
ALTER TABLE {schema}.command_actions
  ADD COLUMN selection text NOT NULL DEFAULT '',  -- describes the filter
  ADD COLUMN commands  int NOT NULL DEFAULT 0,    -- how many of the selected commands it has reached
  ADD COLUMN part_of   uuid;                      -- the action on a selection that has reached this command
