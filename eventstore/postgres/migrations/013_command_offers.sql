-- Asynchronous commands that the dispatcher holding the lease offers to other processes.
--
-- Serves programs from version 4 on.
--
-- The command itself stays in the outbox, after the dispatcher's checkpoint. A program that ignores this table loses nothing.
CREATE TABLE {schema}.command_offers (
  position   bigint PRIMARY KEY,                       -- of the command in the outbox
  type       text COLLATE "C" NOT NULL,
  rank       bigint NOT NULL,                          -- the lowest is claimed first
  epoch      bigint NOT NULL,                          -- of the lease; the offer can be claimed only while that lease lasts
  token      uuid,                                     -- identifies the latest claim
  expires_at timestamptz NOT NULL DEFAULT '-infinity', -- of that claim
  declined   text[] NOT NULL DEFAULT '{}'              -- processes that cannot read the command
) WITH (fillfactor = 50, autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 1000);
CREATE INDEX command_offers_rank ON {schema}.command_offers (rank);

-- Existing roles need no new grants.
SELECT {schema}.copy_grants('{schema}.operations', '{schema}.command_offers');
