-- Generated from a migrated database. To change it, add a migration.
--
-- The tables of a new store, in alphabetical order. This file is for reading: the migrations install the schema.
-- {schema} is the quoted name of the store's schema, and {tag} is a hash of that name.
-- The comments are copied from the migrations, with a few corrections. docs/format.md has later changes of meaning.
--
-- These objects are not shown, because functions create them later:
--   add_range       the table partitions of events and outbox, with their indexes and triggers
--   enable_tenants  the triggers check_tenant and check_outcome
--   guard_tags      the trigger require_tags
--   track_inline    the trigger that runs queue_inline
--   publish_store   the triggers for logical replication

-- START 1 and CACHE 1 are part of the safe head's proof: a writer registers the last value drawn, and NULL stands for 0.
CREATE SEQUENCE {schema}.log_position AS bigint START 1 INCREMENT 1 CACHE 1;

-- The waiting work of a tenant that is arriving. Nothing runs or reports it until the end of the move stores it.
CREATE TABLE {schema}.arriving_work (
  tenant text COLLATE "C" NOT NULL,
  part   integer NOT NULL,  -- in the order of the copy, from 0
  mover  bigint NOT NULL,  -- the call that has copied it
  items  jsonb NOT NULL,  -- an array of rows for each table
  PRIMARY KEY (tenant, part)
);

-- The moved events that a consumer had yet to apply in the source store. It holds them back while the tenant arrives.
CREATE TABLE {schema}.carried_events (
  consumer        text COLLATE "C" NOT NULL,
  stream_id       text COLLATE "C" NOT NULL,
  stream_version  bigint NOT NULL,
  tenant          text COLLATE "C" NOT NULL,
  sequence        text COLLATE "C" NOT NULL,  -- the key that was blocked in the source
  source_position bigint NOT NULL,
  has_effects     boolean NOT NULL,  -- false if the event would have had none in the source either
  PRIMARY KEY (stream_id, stream_version, consumer)
);
CREATE INDEX carried_events_key ON {schema}.carried_events (tenant, consumer, sequence, source_position);

CREATE TABLE {schema}.checkpoints (
  consumer  text COLLATE "C" NOT NULL,
  version   integer NOT NULL,
  topic     text COLLATE "C" NOT NULL DEFAULT ''::text,
  partition integer NOT NULL,
  applied   bigint NOT NULL,
  PRIMARY KEY (consumer, version, topic, partition),
  CONSTRAINT checkpoints_consumer_version_fkey FOREIGN KEY (consumer, version) REFERENCES {schema}.consumers(consumer, version) ON DELETE CASCADE
) WITH (fillfactor=70, autovacuum_vacuum_scale_factor=0, autovacuum_vacuum_threshold=1000);

CREATE TABLE {schema}.command_actions (
  id        uuid NOT NULL DEFAULT gen_random_uuid(),
  command   uuid NOT NULL,
  position  bigint NOT NULL,  -- of the command's latest copy in the outbox
  type      text COLLATE "C" NOT NULL,
  action    text NOT NULL,  -- retry, cancel or dismiss
  actor     text NOT NULL,
  reason    text NOT NULL,
  at        timestamptz NOT NULL DEFAULT clock_timestamp(),
  result    text NOT NULL,  -- a code; empty while the action waits for a dispatcher
  tenant    text NOT NULL DEFAULT ''::text,  -- of the command
  selection text NOT NULL DEFAULT ''::text,  -- describes the filter
  commands  integer NOT NULL DEFAULT 0,  -- how many of the selected commands it has reached
  part_of   uuid,  -- the action on a selection that has reached this command
  PRIMARY KEY (id)
);
CREATE INDEX command_actions_history ON {schema}.command_actions (at);
CREATE INDEX command_actions_of ON {schema}.command_actions (command);
CREATE INDEX command_actions_waiting ON {schema}.command_actions ("position") WHERE result = ''::text;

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
  type        text COLLATE "C" NOT NULL,
  paused_at   timestamptz,  -- NULL unless an operator has paused the type
  handled_at  timestamptz,  -- when a dispatcher last reported that it can run the waiting commands
  concurrency integer,  -- of the type's limit; NULL without such a bound
  per_second  double precision,  -- likewise
  keeper      uuid,  -- NULL after a release
  kept_until  timestamptz,  -- the end of the keeper's lease
  starts_at   timestamptz,  -- when the rate lets the next keeper start an attempt
  wanted_by   uuid,  -- the process that gets the limit next, because the keeper does not run its commands
  wanted_at   timestamptz,  -- when that process last asked
  PRIMARY KEY (type)
);

-- Consumers of the log: projections, later sagas and relays.
CREATE TABLE {schema}.consumers (
  consumer    text COLLATE "C" NOT NULL,
  version     integer NOT NULL,
  kind        text NOT NULL,
  fingerprint text NOT NULL DEFAULT ''::text,
  state       text NOT NULL DEFAULT 'running'::text,
  reason      text NOT NULL DEFAULT ''::text,
  since       timestamptz NOT NULL DEFAULT clock_timestamp(),
  created_at  timestamptz NOT NULL DEFAULT clock_timestamp(),
  source      text COLLATE "C" NOT NULL DEFAULT ''::text,
  PRIMARY KEY (consumer, version),
  CONSTRAINT consumers_state_check CHECK (state = ANY (ARRAY['running'::text, 'paused'::text, 'stopped'::text]))
);

-- The events that deletions have removed, without their content. Tokens and checkpoints may still name their positions.
CREATE TABLE {schema}.deleted_events (
  position  bigint NOT NULL,
  id        uuid NOT NULL,
  stream_id text COLLATE "C" NOT NULL,
  types     text[] NOT NULL,  -- the event's stored type, then the types that it replaces
  PRIMARY KEY ("position")
);
CREATE INDEX deleted_events_stream ON {schema}.deleted_events (stream_id);

-- The events that a build of a projection leaves out. An event is not named by its position, which a move changes.
CREATE TABLE {schema}.discards (
  consumer       text COLLATE "C" NOT NULL,
  version        integer NOT NULL,
  id             uuid NOT NULL,
  stream_id      text COLLATE "C" NOT NULL,  -- '' for a message that is no event
  stream_version bigint NOT NULL,
  tenant         text NOT NULL,
  PRIMARY KEY (consumer, version, id, stream_id, stream_version),
  CONSTRAINT discards_consumer_version_fkey FOREIGN KEY (consumer, version) REFERENCES {schema}.consumers(consumer, version) ON DELETE CASCADE
);

-- Epochs that this store had before.
CREATE TABLE {schema}.epochs (
  epoch    uuid NOT NULL,
  ended_at timestamptz NOT NULL DEFAULT clock_timestamp(),
  PRIMARY KEY (epoch)
);

-- The audit trail and progress of Forget. Rows are never deleted.
CREATE TABLE {schema}.erasures (
  subject            text COLLATE "C" NOT NULL,
  number             bigint NOT NULL,  -- keyring.erasures after the key was destroyed
  actor              text NOT NULL,
  reason             text NOT NULL,
  requested_at       timestamptz NOT NULL,
  phase              text NOT NULL DEFAULT 'keys'::text,  -- then 'transactions', 'copies', 'projections', 'done'
  leases_end         timestamptz,  -- no process uses the key after this time
  transactions       text[] NOT NULL DEFAULT '{}'::text[],  -- those that were open at that time
  streams            text[] NOT NULL DEFAULT '{}'::text[],  -- with events of the subject; cleared on completion
  events             bigint NOT NULL DEFAULT 0,
  unencrypted        bigint NOT NULL DEFAULT 0,  -- events of tagged types that were stored without encryption
  completed_at       timestamptz,
  projections        text[] NOT NULL DEFAULT '{}'::text[],  -- marked because of their events or their OnForget
  readers            text[] NOT NULL DEFAULT '{}'::text[],  -- marked after their sources were clean
  not_erased         text[] NOT NULL DEFAULT '{}'::text[],  -- descriptions of the fields that were stored unencrypted
  outside            text[],  -- the materialized views and published tables with copies; NULL: unknown
  tags_at_scan       text,  -- a digest of the personal fields at the scan; NULL if an earlier release scanned
  checked_tags       text,  -- tags_at_scan, unless an earlier release completed the erasure
  first_completed_at timestamptz,  -- set when an outdated erasure is repeated
  statistics_due     text[],
  statistics_kept    text[],
  clean_at           timestamptz,
  results_erased     boolean,
  PRIMARY KEY (subject)
);
CREATE INDEX erasures_open ON {schema}.erasures (number) WHERE completed_at IS NULL;
CREATE TRIGGER erase_reports AFTER UPDATE OF completed_at ON {schema}.erasures
  FOR EACH STATEMENT EXECUTE FUNCTION {schema}.erase_reports();
CREATE TRIGGER erase_results AFTER UPDATE ON {schema}.erasures REFERENCING OLD TABLE AS old_rows NEW TABLE AS new_rows
  FOR EACH STATEMENT EXECUTE FUNCTION {schema}.erase_results();
CREATE TRIGGER erase_tags AFTER INSERT OR UPDATE OF phase ON {schema}.erasures
  FOR EACH ROW EXECUTE FUNCTION {schema}.erase_tags();
CREATE TRIGGER hold_erasures AFTER INSERT ON {schema}.erasures
  FOR EACH ROW EXECUTE FUNCTION {schema}.hold_erasures();
CREATE TRIGGER reset_clean_at BEFORE UPDATE OF phase ON {schema}.erasures
  FOR EACH ROW WHEN (old.phase <> new.phase AND old.clean_at IS NOT NULL) EXECUTE FUNCTION {schema}.reset_clean_at();

-- One row for each tag of an event, and for each value that an event claims or releases. All rows can be computed again
-- from the events.
CREATE TABLE {schema}.event_tags (
  position  bigint NOT NULL,
  key       bytea NOT NULL,  -- a keyed hash of name and value; release_all_key for 'release all'
  kind      text COLLATE "C" NOT NULL,  -- 'tag', 'claim', 'release' or 'release all'
  name      text COLLATE "C" NOT NULL,
  value     text COLLATE "C" NOT NULL,  -- for operators; '' if it is computed from a personal field
  subject   text COLLATE "C" NOT NULL,  -- '' unless the value is computed from a personal field
  stream_id text COLLATE "C" NOT NULL,
  types     text[] COLLATE "C" NOT NULL,  -- the event's stored type, then the types that it replaces
  contested boolean NOT NULL DEFAULT false,  -- the backfill has found several holders of the value
  PRIMARY KEY (key, "position") INCLUDE (types)
) WITH (autovacuum_vacuum_insert_scale_factor=0.05, autovacuum_analyze_scale_factor=0.05);
CREATE INDEX event_tags_contested ON {schema}.event_tags (name, key) WHERE contested;
CREATE INDEX event_tags_position ON {schema}.event_tags ("position");
CREATE INDEX event_tags_subject ON {schema}.event_tags (subject) WHERE subject <> ''::text;
CREATE TRIGGER note_tag_removal AFTER DELETE ON {schema}.event_tags REFERENCING OLD TABLE AS removed
  FOR EACH STATEMENT EXECUTE FUNCTION {schema}.note_tag_removal();

CREATE TABLE {schema}.events (
  position       bigint NOT NULL DEFAULT nextval('{schema}.log_position'::regclass),
  version        bigint NOT NULL,
  recorded_at    timestamptz NOT NULL DEFAULT clock_timestamp(),
  id             uuid NOT NULL,
  partition      integer NOT NULL,
  schema_version integer NOT NULL DEFAULT 1,
  flags          integer NOT NULL DEFAULT 0,
  stream_id      text COLLATE "C" NOT NULL,
  partition_key  text COLLATE "C" NOT NULL DEFAULT ''::text,  -- '' stands for the stream itself
  type           text COLLATE "C" NOT NULL,
  content_type   text COLLATE "C" NOT NULL DEFAULT 'application/octet-stream'::text,
  tenant         text COLLATE "C" NOT NULL DEFAULT ''::text,
  correlation_id text COLLATE "C" NOT NULL DEFAULT ''::text,
  causation_id   text COLLATE "C" NOT NULL DEFAULT ''::text,
  actor          text COLLATE "C" NOT NULL DEFAULT ''::text,
  headers        bytea NOT NULL DEFAULT '\x'::bytea,  -- '' or a msgpack map of text to text
  data           bytea NOT NULL,
  PRIMARY KEY ("position"),
  CONSTRAINT events_version_check CHECK (version > 0)
) PARTITION BY RANGE ("position");
CREATE TRIGGER await_tagging BEFORE DELETE ON {schema}.events
  FOR EACH STATEMENT EXECUTE FUNCTION {schema}.await_tagging();
CREATE TRIGGER refuse_change BEFORE DELETE OR UPDATE OR TRUNCATE ON {schema}.events
  FOR EACH STATEMENT EXECUTE FUNCTION {schema}.refuse_change();
CREATE TRIGGER register BEFORE INSERT ON {schema}.events
  FOR EACH STATEMENT EXECUTE FUNCTION {schema}.register_position();

-- A copy of the outbox message, which stays until an operator retries or dismisses the command. Its error is in the table
-- operations, where an erasure redacts it. The commands of sagas are not copied.
CREATE TABLE {schema}.failed_commands (
  id              uuid NOT NULL,
  position        bigint NOT NULL,  -- in the outbox
  scope           text COLLATE "C" NOT NULL,
  idempotency_key text COLLATE "C" NOT NULL,
  key_used        boolean NOT NULL,  -- the command may have taken effect, or its key belongs to another one
  attempts        integer NOT NULL,
  failed_at       timestamptz NOT NULL DEFAULT clock_timestamp(),
  recorded_at     timestamptz NOT NULL,
  key             text COLLATE "C" NOT NULL,
  type            text COLLATE "C" NOT NULL,
  content_type    text COLLATE "C" NOT NULL,
  tenant          text COLLATE "C" NOT NULL,
  correlation_id  text COLLATE "C" NOT NULL,
  causation_id    text COLLATE "C" NOT NULL,
  actor           text COLLATE "C" NOT NULL,
  headers         bytea NOT NULL,
  data            bytea NOT NULL,
  PRIMARY KEY (id),
  CONSTRAINT failed_commands_position_key UNIQUE ("position")
);

CREATE TABLE {schema}.findings (
  program    text COLLATE "C" NOT NULL,  -- the import path of the main package
  wiring     text COLLATE "C" NOT NULL,  -- a hash of the registered names
  kind       text COLLATE "C" NOT NULL,  -- the group of checks, such as start or audit
  checked_at timestamptz NOT NULL,
  list       jsonb NOT NULL,  -- holds names, and no stored value
  PRIMARY KEY (program, wiring, kind)
);

-- What is queued behind a letter where it cannot be read again from the log: messages of a topic. A row without bytes
-- stands for a message that its relay has set aside, and that will come marked as redriven.
CREATE TABLE {schema}.held (
  consumer       text COLLATE "C" NOT NULL,
  version        integer NOT NULL,
  topic          text COLLATE "C" NOT NULL DEFAULT ''::text,
  sequence       text COLLATE "C" NOT NULL,
  position       bigint NOT NULL,
  previous       bigint NOT NULL DEFAULT 0,
  partition      integer NOT NULL,
  present        boolean NOT NULL DEFAULT true,
  id             uuid,
  stream_id      text COLLATE "C" NOT NULL DEFAULT ''::text,
  stream_version bigint NOT NULL DEFAULT 0,
  type           text COLLATE "C" NOT NULL DEFAULT ''::text,
  schema_version integer NOT NULL DEFAULT 0,
  flags          integer NOT NULL DEFAULT 0,
  content_type   text NOT NULL DEFAULT ''::text,
  tenant         text NOT NULL DEFAULT ''::text,
  correlation_id text NOT NULL DEFAULT ''::text,
  causation_id   text NOT NULL DEFAULT ''::text,
  actor          text NOT NULL DEFAULT ''::text,
  headers        bytea NOT NULL DEFAULT '\x'::bytea,
  data           bytea NOT NULL DEFAULT '\x'::bytea,
  recorded_at    timestamptz NOT NULL DEFAULT clock_timestamp(),
  held_at        timestamptz NOT NULL DEFAULT clock_timestamp(),
  PRIMARY KEY (consumer, version, topic, sequence, "position"),
  CONSTRAINT held_consumer_version_fkey FOREIGN KEY (consumer, version) REFERENCES {schema}.consumers(consumer, version) ON DELETE CASCADE
) WITH (autovacuum_vacuum_scale_factor=0.05);
CREATE INDEX held_awaited ON {schema}.held (consumer, version, sequence) WHERE NOT present;
CREATE INDEX held_gap ON {schema}.held (consumer, version, partition, "position") WHERE topic = 'gap'::text;

-- Each row is a run of consecutive positions. Runs do not overlap.
CREATE TABLE {schema}.imports (
  first_position bigint NOT NULL,
  last_position  bigint NOT NULL,
  PRIMARY KEY (last_position)
);

-- The last version of what messages with whole states are about, of inboxes that follow those.
CREATE TABLE {schema}.inbox_versions (
  consumer text COLLATE "C" NOT NULL,
  version  integer NOT NULL,
  key      text COLLATE "C" NOT NULL,
  last     bigint NOT NULL,
  PRIMARY KEY (consumer, version, key),
  CONSTRAINT inbox_versions_consumer_version_fkey FOREIGN KEY (consumer, version) REFERENCES {schema}.consumers(consumer, version) ON DELETE CASCADE
) WITH (fillfactor=70, autovacuum_vacuum_scale_factor=0.05);

-- Each append but the first of a transaction has a row. It ends at that append's last position, and begins at or shortly
-- before the transaction's first.
CREATE TABLE {schema}.joined_appends (
  first_position bigint NOT NULL,
  last_position  bigint NOT NULL,
  PRIMARY KEY (last_position)
);
CREATE INDEX joined_appends_wide ON {schema}.joined_appends (last_position) WHERE (last_position - first_position) >= 20000;

CREATE TABLE {schema}.keyring (
  one      boolean NOT NULL DEFAULT true,
  id       uuid,  -- named by encrypted payloads; NULL until the keys are first opened
  root     bytea,  -- the Tink keyset that wraps the subjects' keys, wrapped by the KMS
  erasures bigint NOT NULL DEFAULT 0,  -- the number of forgotten subjects
  PRIMARY KEY (one),
  CONSTRAINT keyring_check CHECK ((id IS NULL) = (root IS NULL)),
  CONSTRAINT keyring_one_check CHECK (one)
);

-- Who has done what to letters.
CREATE TABLE {schema}.letter_actions (
  action   bigint NOT NULL GENERATED ALWAYS AS IDENTITY,
  at       timestamptz NOT NULL DEFAULT clock_timestamp(),
  actor    text NOT NULL,
  what     text NOT NULL,  -- 'redrive', 'cancel', 'discard', 'undo', 'accept gap'
  consumer text COLLATE "C" NOT NULL,
  version  integer NOT NULL,
  letter   uuid,
  redrive  uuid,
  reason   text NOT NULL DEFAULT ''::text,
  tenant   text NOT NULL DEFAULT ''::text,  -- set when the dead letter is deleted
  PRIMARY KEY (action)
);
CREATE INDEX letter_actions_history ON {schema}.letter_actions (at, consumer, action) WHERE what <> 'redrive'::text;
CREATE INDEX letter_actions_letter ON {schema}.letter_actions (letter) WHERE letter IS NOT NULL;

-- A message that failed, unchanged, and what is known of its failures. One for each consumer and message, for ever: failing
-- again after a redrive continues its story.
CREATE TABLE {schema}.letters (
  letter          uuid NOT NULL,
  consumer        text COLLATE "C" NOT NULL,
  version         integer NOT NULL,
  topic           text COLLATE "C" NOT NULL DEFAULT ''::text,
  sequence        text COLLATE "C" NOT NULL,
  partition       integer NOT NULL,
  position        bigint NOT NULL,
  state           text NOT NULL,  -- open: 'retrying', 'parked'; closed: 'applied', 'discarded', 'taken over', 'behind' (one of its sequence was put back before it)
  kind            text NOT NULL,  -- of the last failure: 'transient', 'permanent'
  attempts        integer NOT NULL,  -- in all
  round           integer NOT NULL,  -- of them since it was set aside or redriven last
  fingerprint     text COLLATE "C" NOT NULL,  -- failures of one cause
  errors          text[] NOT NULL,  -- the last failure, outermost first
  first_errors    text[] NOT NULL,  -- the first
  first_failed_at timestamptz NOT NULL,
  last_failed_at  timestamptz NOT NULL,
  handler         text NOT NULL,
  program         text NOT NULL,  -- module and version of the program that failed last
  closed_at       timestamptz,
  closed_by       text NOT NULL DEFAULT ''::text,
  reason          text NOT NULL DEFAULT ''::text,  -- why it was discarded
  id              uuid NOT NULL,
  stream_id       text COLLATE "C" NOT NULL DEFAULT ''::text,  -- '' for a message of its own
  stream_version  bigint NOT NULL DEFAULT 0,
  type            text COLLATE "C" NOT NULL,
  schema_version  integer NOT NULL,
  flags           integer NOT NULL,
  content_type    text NOT NULL,
  tenant          text NOT NULL,
  correlation_id  text NOT NULL,
  causation_id    text NOT NULL,
  actor           text NOT NULL,
  headers         bytea NOT NULL,
  data            bytea NOT NULL,
  recorded_at     timestamptz NOT NULL,
  PRIMARY KEY (letter),
  CONSTRAINT letters_consumer_version_topic_position_key UNIQUE (consumer, version, topic, "position")
);
CREATE INDEX letters_closed ON {schema}.letters (closed_at) WHERE closed_at IS NOT NULL;
CREATE INDEX letters_group ON {schema}.letters (consumer, version, fingerprint, last_failed_at) WHERE state = ANY (ARRAY['retrying'::text, 'parked'::text]);
CREATE INDEX letters_open ON {schema}.letters (consumer, version, topic, sequence, "position") WHERE state = ANY (ARRAY['retrying'::text, 'parked'::text]);
CREATE TRIGGER note_discard AFTER UPDATE OF state, version ON {schema}.letters
  FOR EACH ROW WHEN (old.state = 'discarded'::text OR new.state = 'discarded'::text) EXECUTE FUNCTION {schema}.note_discard();
CREATE TRIGGER note_letter_tenant AFTER DELETE ON {schema}.letters
  FOR EACH ROW WHEN (old.tenant <> ''::text OR strpos(old.sequence, '/'::text) > 0) EXECUTE FUNCTION {schema}.note_letter_tenant();

-- Processes that share the segments of a consumer; see the relay. Who has not been seen for longer than the lease is gone.
CREATE TABLE {schema}.members (
  consumer   text COLLATE "C" NOT NULL,
  version    integer NOT NULL,
  owner      text COLLATE "C" NOT NULL,
  expires_at timestamptz NOT NULL,
  PRIMARY KEY (consumer, version, owner),
  CONSTRAINT members_consumer_version_fkey FOREIGN KEY (consumer, version) REFERENCES {schema}.consumers(consumer, version) ON DELETE CASCADE
) WITH (fillfactor=70, autovacuum_vacuum_scale_factor=0, autovacuum_vacuum_threshold=1000);

CREATE TABLE {schema}.migrations (
  version    integer NOT NULL,
  name       text NOT NULL,
  applied_at timestamptz NOT NULL DEFAULT clock_timestamp(),
  serves     integer NOT NULL DEFAULT 1,
  PRIMARY KEY (version)
);

-- A mark says that a row of a view has yet to reach a mirror's target. It holds the row's key, and none of its values.
-- Each mirror also has one row in the state 'mirror', with the zero ID, its lease and the progress of its copy.
CREATE TABLE {schema}.mirror_marks (
  id            uuid NOT NULL,  -- mirror_id of the key
  mirror        text COLLATE "C" NOT NULL,
  state         text COLLATE "C" NOT NULL,  -- 'changed', 'uncopied', 'failed', 'rejected' or 'mirror'
  tenant        text COLLATE "C" NOT NULL DEFAULT ''::text,
  key           jsonb,  -- the columns of the primary key; for a mirror, the last key of its copy
  stamp         bigint NOT NULL DEFAULT txid_current(),  -- replaced by each change of the row, or start of a copy
  changed_at    timestamptz,  -- the target has all earlier changes; NULL for a mirror that is not copying
  queued_at     timestamptz NOT NULL DEFAULT clock_timestamp(),
  consumer      text COLLATE "C",  -- the view; only a mirror has this and the following columns
  revision      bigint,  -- of the latest call; it also identifies the lease
  leased_until  timestamptz,
  copied        bigint,  -- the rows that the copy has passed
  sent_at       timestamptz,  -- the end of the latest call that succeeded
  failing_since timestamptz,
  PRIMARY KEY (id, mirror)
) WITH (fillfactor=70, autovacuum_vacuum_scale_factor=0, autovacuum_vacuum_threshold=5000, vacuum_truncate=false);
CREATE INDEX mirror_marks_queue ON {schema}.mirror_marks (mirror, state, tenant, queued_at) WHERE state <> 'mirror'::text;
CREATE TRIGGER note_removed_mirror AFTER DELETE ON {schema}.mirror_marks
  FOR EACH ROW WHEN (old.state = 'mirror'::text) EXECUTE FUNCTION {schema}.note_removed_mirror();
ALTER TABLE {schema}.mirror_marks ENABLE ALWAYS TRIGGER note_removed_mirror;

-- Commands that are carried out later, for whoever asks how they are doing. The id is that of the command.
CREATE TABLE {schema}.operations (
  id            uuid NOT NULL,
  scope         text COLLATE "C" NOT NULL DEFAULT ''::text,
  type          text COLLATE "C" NOT NULL,
  request       bytea NOT NULL DEFAULT '\x'::bytea,  -- HMAC-SHA-256 of what is asked; empty when nobody enqueued it by a queue
  state         text NOT NULL DEFAULT 'accepted'::text,
  progress      real NOT NULL DEFAULT 0,
  note          text NOT NULL DEFAULT ''::text,
  code          text NOT NULL DEFAULT ''::text,  -- of a refusal
  reason        text NOT NULL DEFAULT ''::text,
  content_type  text NOT NULL DEFAULT ''::text,
  result        bytea NOT NULL DEFAULT '\x'::bytea,
  stream        text COLLATE "C" NOT NULL DEFAULT ''::text,
  version       bigint NOT NULL DEFAULT 0,
  token         text NOT NULL DEFAULT ''::text,
  revision      bigint NOT NULL DEFAULT 1,  -- rises with each change
  accepted_at   timestamptz NOT NULL DEFAULT clock_timestamp(),
  started_at    timestamptz,
  changed_at    timestamptz NOT NULL DEFAULT clock_timestamp(),
  finished_at   timestamptz,
  deadline      timestamptz,
  failures      integer NOT NULL DEFAULT 0,
  failing_since timestamptz,  -- the first failure
  retry_at      timestamptz,  -- the next attempt
  pauses        integer,  -- the failures that asked for a pause, and used no attempt
  paused        interval,  -- the pauses that do not count toward the time for retries
  PRIMARY KEY (id),
  CONSTRAINT operations_progress_check CHECK (progress >= 0::double precision AND progress <= 1::double precision),
  CONSTRAINT operations_state_check CHECK (state = ANY (ARRAY['accepted'::text, 'running'::text, 'done'::text, 'refused'::text, 'expired'::text, 'failed'::text]))
) WITH (fillfactor=70);
CREATE INDEX operations_by_tenant ON {schema}.operations (scope) WHERE scope >= '0'::text;
CREATE INDEX operations_finished ON {schema}.operations (finished_at) WHERE finished_at IS NOT NULL;

CREATE TABLE {schema}.outbox (
  first_position bigint NOT NULL DEFAULT nextval('{schema}.log_position'::regclass),  -- selects the table partition, and orders the pages of a read
  last_position  bigint NOT NULL,
  from_version   bigint,
  to_version     bigint,
  id             uuid,
  partition      integer NOT NULL,
  schema_version integer NOT NULL DEFAULT 1,
  flags          integer NOT NULL DEFAULT 0,
  topic          text COLLATE "C" NOT NULL,
  key            text COLLATE "C" NOT NULL,
  stream_id      text COLLATE "C",  -- thin row: a run of events
  type           text COLLATE "C",  -- NULL in a thin row
  content_type   text COLLATE "C",
  tenant         text COLLATE "C" NOT NULL DEFAULT ''::text,
  correlation_id text COLLATE "C" NOT NULL DEFAULT ''::text,
  causation_id   text COLLATE "C" NOT NULL DEFAULT ''::text,
  actor          text COLLATE "C" NOT NULL DEFAULT ''::text,
  headers        bytea NOT NULL DEFAULT '\x'::bytea,
  data           bytea,
  recorded_at    timestamptz NOT NULL DEFAULT clock_timestamp(),
  PRIMARY KEY (first_position, topic),
  CONSTRAINT outbox_block CHECK ((first_position >> 12) = (last_position >> 12)),
  CONSTRAINT outbox_check CHECK (last_position >= first_position),
  CONSTRAINT outbox_check1 CHECK ((data IS NULL) <> (stream_id IS NULL)),
  CONSTRAINT outbox_check2 CHECK (data IS NULL OR first_position = last_position)
) PARTITION BY RANGE (first_position);
CREATE INDEX outbox_by_tenant ON ONLY {schema}.outbox (tenant) WHERE data IS NOT NULL;
CREATE INDEX outbox_page ON ONLY {schema}.outbox (partition, first_position);
CREATE TRIGGER register BEFORE INSERT ON {schema}.outbox
  FOR EACH STATEMENT EXECUTE FUNCTION {schema}.register_position();

-- The last message sent of each topic and partition; committed with the cursor of the relay.
CREATE TABLE {schema}.outbox_tails (
  consumer  text COLLATE "C" NOT NULL,
  version   integer NOT NULL,
  topic     text COLLATE "C" NOT NULL,
  partition integer NOT NULL,
  position  bigint NOT NULL,
  PRIMARY KEY (consumer, version, topic, partition),
  CONSTRAINT outbox_tails_consumer_version_fkey FOREIGN KEY (consumer, version) REFERENCES {schema}.consumers(consumer, version) ON DELETE CASCADE
) WITH (autovacuum_vacuum_scale_factor=0, autovacuum_vacuum_threshold=1000, fillfactor=10);

-- The same for the messages of one topic: the last of them that may be gone. A consumer that has passed it has lost nothing.
CREATE TABLE {schema}.outbox_topics (
  topic   text COLLATE "C" NOT NULL,
  cleaned bigint NOT NULL,
  PRIMARY KEY (topic)
);

-- The part that is written is turn % 2.
CREATE TABLE {schema}.outcome_turn (
  singleton boolean NOT NULL DEFAULT true,
  turn      bigint NOT NULL DEFAULT 0,
  since     timestamptz NOT NULL DEFAULT clock_timestamp(),
  PRIMARY KEY (singleton),
  CONSTRAINT outcome_turn_singleton_check CHECK (singleton)
);

-- How commands with a key ended. Two parts take turns: one is written, the other is kept until it is older than keys must
-- be, and emptied as its turn comes. That a key is there once is seen to by the advisory lock of its writers. There are no
-- checks of columns: PostgreSQL reads each anew for every statement, which took a third of the time of storing an outcome.
CREATE TABLE {schema}.outcomes (
  part         smallint NOT NULL,
  scope        text COLLATE "C" NOT NULL,
  key          text COLLATE "C" NOT NULL,
  call         uuid NOT NULL,
  request      bytea NOT NULL,  -- HMAC-SHA-256
  kind         smallint NOT NULL,  -- 0 done, 1 refused, 2 expired
  code         text NOT NULL DEFAULT ''::text,
  reason       text NOT NULL DEFAULT ''::text,
  content_type text NOT NULL DEFAULT ''::text,
  result       bytea NOT NULL DEFAULT '\x'::bytea,
  streams      text[] NOT NULL DEFAULT '{}'::text[],  -- with the version after the command, and how many events it wrote
  versions     bigint[] NOT NULL DEFAULT '{}'::bigint[],
  events       integer[] NOT NULL DEFAULT '{}'::integer[],
  stored_at    timestamptz NOT NULL DEFAULT clock_timestamp(),
  PRIMARY KEY (scope, key, part)
) PARTITION BY LIST (part);
CREATE TABLE {schema}.outcomes_0 PARTITION OF {schema}.outcomes FOR VALUES IN ('0');
CREATE TABLE {schema}.outcomes_1 PARTITION OF {schema}.outcomes FOR VALUES IN ('1');

-- A sequence that does not go on: from first_position on nothing of it takes effect, until it is released. What it waits
-- for is an open letter: of the message that failed. Without one, what is queued behind goes on in its own time.
-- Whoever adds or removes a row raises parked_rev of the segment in the same transaction, so that nobody commits who
-- does not know.
CREATE TABLE {schema}.parked (
  consumer       text COLLATE "C" NOT NULL,
  version        integer NOT NULL,
  topic          text COLLATE "C" NOT NULL DEFAULT ''::text,  -- of relays; '' otherwise
  sequence       text COLLATE "C" NOT NULL,  -- the partition key
  partition      integer NOT NULL,
  state          text NOT NULL,  -- 'retrying' until due_at, 'parked' until somebody acts, 'draining'
  due_at         timestamptz,  -- of 'retrying'
  first_position bigint NOT NULL,  -- the first message that has not taken effect
  last_position  bigint NOT NULL,  -- the last that is known
  previous       bigint NOT NULL DEFAULT 0,  -- of relays: a message of its topic and partition before the first
  queued         bigint NOT NULL DEFAULT 0,  -- how many are known behind the one that failed
  hash           bigint,  -- FNV-1a of the sequence, by which a token names a stream; null: not known
  since          timestamptz NOT NULL DEFAULT clock_timestamp(),
  last_partition integer,  -- of a backlog, which begins at partition; null for a key
  holds_from     bigint,
  PRIMARY KEY (consumer, version, topic, sequence),
  CONSTRAINT parked_consumer_version_fkey FOREIGN KEY (consumer, version) REFERENCES {schema}.consumers(consumer, version) ON DELETE CASCADE
) WITH (fillfactor=70, autovacuum_vacuum_scale_factor=0, autovacuum_vacuum_threshold=1000);
CREATE INDEX parked_backlogs ON {schema}.parked (consumer, version) WHERE last_partition IS NOT NULL;
CREATE INDEX parked_first ON {schema}.parked (consumer, version, first_position);
CREATE INDEX parked_holders ON {schema}.parked (consumer, version) WHERE holds_from IS NOT NULL;
CREATE INDEX parked_partition ON {schema}.parked (consumer, version, partition);
CREATE INDEX parked_tenant ON {schema}.parked ({schema}.tenant_of(sequence), consumer, version);

-- The jobs that are paused for all tenants, including later ones.
CREATE TABLE {schema}.paused_jobs (
  job       text COLLATE "C" NOT NULL,
  paused_at timestamptz NOT NULL DEFAULT clock_timestamp(),
  PRIMARY KEY (job)
);

CREATE TABLE {schema}.placements (
  tenant        text COLLATE "C" NOT NULL,
  shard         text NOT NULL,
  target        text,  -- set during a move
  mover         bigint NOT NULL DEFAULT 0,
  source        text NOT NULL DEFAULT ''::text,
  destination   text NOT NULL DEFAULT ''::text,  -- stays when target is cleared
  max_pause     interval NOT NULL DEFAULT '00:00:00'::interval,  -- 0 leaves the limit to the process
  actor         text NOT NULL DEFAULT ''::text,
  reason        text NOT NULL DEFAULT ''::text,
  requested_at  timestamptz,
  cancel        boolean NOT NULL DEFAULT false,  -- the move is to go back to the source
  worker        text NOT NULL DEFAULT ''::text,  -- the process that carries the move out
  lease_until   timestamptz,  -- no worker takes the move before this time
  phase         text NOT NULL DEFAULT ''::text,
  copied        bigint NOT NULL DEFAULT 0,
  total         bigint NOT NULL DEFAULT 0,
  waiting       text NOT NULL DEFAULT ''::text,
  paused        interval NOT NULL DEFAULT '00:00:00'::interval,
  progressed_at timestamptz,
  obstacle      text NOT NULL DEFAULT ''::text,  -- the error of an attempt that is repeated
  error         text NOT NULL DEFAULT ''::text,  -- why the move goes back, or what it has left behind
  result        text NOT NULL DEFAULT ''::text,
  ended_at      timestamptz,
  PRIMARY KEY (tenant),
  CONSTRAINT placements_shard_fkey FOREIGN KEY (shard) REFERENCES {schema}.shard_members(name),
  CONSTRAINT placements_target_fkey FOREIGN KEY (target) REFERENCES {schema}.shard_members(name)
);
CREATE INDEX placements_moves ON {schema}.placements (tenant) WHERE target IS NOT NULL OR error <> ''::text;

-- Only the primary key has an index, and pages are half empty, so renewing a row needs no new space on disk.
CREATE TABLE {schema}.processes (
  id         text COLLATE "C" NOT NULL,
  host       text NOT NULL,
  pid        integer NOT NULL,
  build      text NOT NULL,
  version    text NOT NULL,
  roles      text[] NOT NULL,
  started_at timestamptz NOT NULL,
  seen_at    timestamptz NOT NULL,
  expires_at timestamptz NOT NULL,
  stopped    boolean NOT NULL DEFAULT false,
  workers    jsonb NOT NULL,  -- its times are by the clock of the process
  skew       interval NOT NULL,  -- the database's clock minus that of the process
  unwritten  text NOT NULL DEFAULT ''::text,  -- the SQLSTATE, while workers cannot be replaced
  erased_at  timestamptz,  -- the latest erasure; older error texts are not stored again
  PRIMARY KEY (id)
) WITH (fillfactor=50);

CREATE TABLE {schema}.projection_actions (
  id       uuid NOT NULL,  -- of a verification, also its ID in projection_checks
  consumer text COLLATE "C" NOT NULL,
  version  integer NOT NULL,  -- 0: the action named none
  action   text NOT NULL,
  actor    text NOT NULL,
  reason   text NOT NULL,
  at       timestamptz NOT NULL DEFAULT clock_timestamp(),
  PRIMARY KEY (id)
);
CREATE INDEX projection_actions_history ON {schema}.projection_actions (consumer, at);

-- Requests to verify a view or repair one key. A worker leases the row and stores the result; the requester deletes it.
CREATE TABLE {schema}.projection_checks (
  id         uuid NOT NULL,
  consumer   text COLLATE "C" NOT NULL,
  version    integer NOT NULL,
  repair_key text,  -- NULL: verify
  attempt    integer NOT NULL DEFAULT 0,  -- the fencing token of the lease
  expires_at timestamptz NOT NULL DEFAULT '-infinity'::timestamp with time zone,  -- of the lease
  done       bigint NOT NULL DEFAULT 0,  -- progress, out of total
  total      bigint NOT NULL DEFAULT 0,
  report     jsonb,
  error      text,
  ended_at   timestamptz,
  scope      text NOT NULL DEFAULT ''::text,  -- a rebuild of the 'stream' or 'tenant' in repair_key, or for 'erasures'
  rebuilt    text NOT NULL DEFAULT ''::text,  -- the scope that was used: 'stream', 'tenant' or 'everything'
  PRIMARY KEY (id),
  CONSTRAINT projection_checks_consumer_version_fkey FOREIGN KEY (consumer, version) REFERENCES {schema}.consumers(consumer, version) ON DELETE CASCADE
);

-- Builds whose tables may still hold values of a forgotten subject.
CREATE TABLE {schema}.projection_erasures (
  consumer text COLLATE "C" NOT NULL,
  version  integer NOT NULL,
  subject  text COLLATE "C" NOT NULL,
  error    text NOT NULL DEFAULT ''::text,  -- of the last call of OnForget
  PRIMARY KEY (consumer, version, subject),
  CONSTRAINT projection_erasures_consumer_version_fkey FOREIGN KEY (consumer, version) REFERENCES {schema}.consumers(consumer, version) ON DELETE CASCADE
);

-- Events that an inline view has yet to apply. A foreign key would make every append lock the view's row.
CREATE TABLE {schema}.projection_pending (
  consumer text COLLATE "C" NOT NULL,
  version  integer NOT NULL,
  position bigint NOT NULL,
  PRIMARY KEY (consumer, version, "position")
) WITH (autovacuum_vacuum_scale_factor=0, autovacuum_vacuum_threshold=1000);

CREATE TABLE {schema}.projection_versions (
  consumer        text COLLATE "C" NOT NULL,
  version         integer NOT NULL,
  role            text NOT NULL,
  intent          text NOT NULL DEFAULT 'auto'::text,  -- when to activate it
  target          bigint NOT NULL DEFAULT 0,  -- it is complete from this position on; -1: CatchUp chose the position
  home            text NOT NULL DEFAULT 'readmodels'::text,  -- the schema of the SQL views that readers use
  tables          text[],  -- Projection.Tables; NULL for other projections
  claimed         text[],  -- tables that a handler without Tables may write; NULL: any
  types           text[],  -- the event types that it handles; NULL: unknown
  added           text[] NOT NULL DEFAULT '{}'::text[],  -- those of types that some deployed code lacks; only grows
  fields          text[],  -- of a view's jsonb columns when it was first seen; NULL: unknown
  prepared        boolean NOT NULL DEFAULT true,  -- its tables exist
  adopted         boolean NOT NULL DEFAULT false,  -- an earlier release installed it
  overwritten     boolean NOT NULL DEFAULT false,  -- another version has taken its tables
  tracked         boolean NOT NULL DEFAULT false,  -- inline: appends are queued in projection_pending
  backfilled      bigint NOT NULL DEFAULT 0,  -- inline: the log is applied up to here; it ends at target
  partition_rule  text NOT NULL DEFAULT ''::text,  -- how the keys of a segmented view relate to partitions
  throttle        integer NOT NULL DEFAULT 0,  -- events per second while inactive; 0: no limit
  rate            double precision NOT NULL DEFAULT 0,  -- log positions per second, as last measured
  problem         text NOT NULL DEFAULT ''::text,  -- why it cannot become active
  generation      uuid NOT NULL DEFAULT gen_random_uuid(),  -- a change restarts its workers
  seen_until      timestamptz NOT NULL DEFAULT '-infinity'::timestamp with time zone,  -- heartbeat of the processes that define it
  retired_at      timestamptz,
  on_erasure      text NOT NULL DEFAULT ''::text,
  sources         text[] NOT NULL DEFAULT '{}'::text[],  -- the projections that its handlers were seen to read
  writes_outside  boolean NOT NULL DEFAULT false,  -- they wrote a table that a rebuild does not replace
  forgets_in      text[],
  compatible_with integer NOT NULL DEFAULT 0,
  loses_details   boolean NOT NULL DEFAULT false,
  corrected_by    text NOT NULL DEFAULT ''::text,
  PRIMARY KEY (consumer, version),
  CONSTRAINT projection_versions_consumer_version_fkey FOREIGN KEY (consumer, version) REFERENCES {schema}.consumers(consumer, version) ON DELETE CASCADE,
  CONSTRAINT projection_versions_intent_check CHECK (intent = ANY (ARRAY['auto'::text, 'manual'::text, 'requested'::text, 'rejected'::text])),
  CONSTRAINT projection_versions_role_check CHECK (role = ANY (ARRAY['building'::text, 'active'::text, 'retired'::text])),
  CONSTRAINT projection_versions_throttle_check CHECK (throttle >= 0)
) WITH (fillfactor=50);
CREATE UNIQUE INDEX projection_active ON {schema}.projection_versions (consumer) WHERE role = 'active'::text;

-- A copy of the outbox message, with the state of its wait. The latest error is in the table operations, where an
-- erasure redacts it.
CREATE TABLE {schema}.queued_commands (
  position       bigint NOT NULL,  -- in the outbox
  id             uuid NOT NULL,
  recorded_at    timestamptz NOT NULL,
  changed_at     timestamptz NOT NULL,  -- when the wait began, by the clock that due_at uses
  due_at         timestamptz,  -- when it may be claimed; NULL while it waits for an earlier command
  deadline       timestamptz,
  claim          uuid,  -- the dispatcher that runs it
  claimed_until  timestamptz,
  failing_since  timestamptz,
  handover_until timestamptz,  -- the end of its wait for a process with other code
  hung_through   bigint NOT NULL,  -- if not 0, the commands of its key up to this position share time_left
  time_left      interval NOT NULL,
  spent          interval NOT NULL,  -- of a timeout that its attempts share
  failures       integer NOT NULL,
  partition      integer NOT NULL,
  schema_version integer NOT NULL,
  flags          integer NOT NULL,
  line           smallint NOT NULL,  -- 0 urgent, 1 normal, 2 bulk, 3 retry, 4 to be checked without a call of its handler
  behind         boolean NOT NULL,  -- an earlier command of its key is in this table
  used_up        boolean NOT NULL,  -- it fails when it is due
  cancelled      boolean NOT NULL,  -- by an operator
  declined       uuid[] NOT NULL,  -- the dispatchers that cannot run it
  owner          text COLLATE "C" NOT NULL,  -- the tenant; '' in a store without tenants
  key            text COLLATE "C" NOT NULL,
  type           text COLLATE "C" NOT NULL,
  content_type   text COLLATE "C" NOT NULL,
  tenant         text COLLATE "C" NOT NULL,
  correlation_id text COLLATE "C" NOT NULL,
  causation_id   text COLLATE "C" NOT NULL,
  actor          text COLLATE "C" NOT NULL,
  headers        bytea NOT NULL,
  data           bytea NOT NULL,
  aside_for      bigint,
  PRIMARY KEY ("position")
) WITH (fillfactor=80, autovacuum_vacuum_scale_factor=0.02, autovacuum_vacuum_threshold=1000);
CREATE INDEX queued_commands_aside ON {schema}.queued_commands (aside_for, due_at, "position") WHERE aside_for IS NOT NULL;
CREATE INDEX queued_commands_by_tenant ON {schema}.queued_commands (owner) WHERE owner <> ''::text;
CREATE INDEX queued_commands_deadline ON {schema}.queued_commands (deadline) WHERE deadline IS NOT NULL AND due_at IS NOT NULL AND line <> 4;
CREATE INDEX queued_commands_due ON {schema}.queued_commands (type, owner, line, due_at, "position") WHERE due_at IS NOT NULL;
CREATE INDEX queued_commands_failing ON {schema}.queued_commands (failing_since) WHERE failing_since IS NOT NULL;
CREATE INDEX queued_commands_handover ON {schema}.queued_commands (type, handover_until, "position") WHERE handover_until IS NOT NULL;
CREATE INDEX queued_commands_id ON {schema}.queued_commands (id);
CREATE INDEX queued_commands_key ON {schema}.queued_commands (key, "position");

CREATE TABLE {schema}.ranges (
  first_position bigint NOT NULL,
  next_position  bigint NOT NULL,  -- exclusive
  added_at       timestamptz NOT NULL DEFAULT clock_timestamp(),
  outbox_emptied boolean NOT NULL DEFAULT false,
  PRIMARY KEY (first_position),
  CONSTRAINT ranges_check CHECK (next_position > first_position),
  CONSTRAINT ranges_next_position_key UNIQUE (next_position)
);
CREATE TRIGGER restrict_range AFTER INSERT ON {schema}.ranges
  FOR EACH ROW EXECUTE FUNCTION {schema}.restrict_range();

CREATE TABLE {schema}.redrive_items (
  redrive   uuid NOT NULL,
  item      integer NOT NULL,  -- its place, from 1
  letter    uuid NOT NULL,
  topic     text COLLATE "C" NOT NULL DEFAULT ''::text,
  sequence  text COLLATE "C" NOT NULL,
  partition integer NOT NULL,
  state     text NOT NULL DEFAULT 'waiting'::text,  -- 'waiting', 'running', 'succeeded', 'failed', 'skipped' (no longer open)
  ended_at  timestamptz,
  PRIMARY KEY (redrive, item),
  CONSTRAINT redrive_items_redrive_fkey FOREIGN KEY (redrive) REFERENCES {schema}.redrives(redrive) ON DELETE CASCADE
) WITH (fillfactor=70);
CREATE INDEX redrive_items_waiting ON {schema}.redrive_items (redrive, item) WHERE state = ANY (ARRAY['waiting'::text, 'running'::text]);

-- What somebody has decided to try again: a plan is frozen when it is made. The owners of the segments carry it out, in its
-- order and at its rate, and what is done is committed with the effects.
CREATE TABLE {schema}.redrives (
  redrive    uuid NOT NULL,
  consumer   text COLLATE "C" NOT NULL,
  version    integer NOT NULL,
  state      text NOT NULL DEFAULT 'running'::text,  -- 'running', 'done', 'stopped', 'cancelled'
  actor      text NOT NULL,
  reason     text NOT NULL DEFAULT ''::text,
  selection  text NOT NULL,  -- what was asked for, as people read it
  rate       double precision NOT NULL,  -- sequences a second; 0: no limit
  canary     integer NOT NULL DEFAULT 0,  -- so many must succeed before the others begin
  most       integer NOT NULL DEFAULT 1,  -- so many may fail before it stops; 0: any number
  items      integer NOT NULL,
  succeeded  integer NOT NULL DEFAULT 0,
  failed     integer NOT NULL DEFAULT 0,
  next_at    timestamptz NOT NULL DEFAULT clock_timestamp(),
  created_at timestamptz NOT NULL DEFAULT clock_timestamp(),
  ended_at   timestamptz,
  through    bigint,
  PRIMARY KEY (redrive)
);
CREATE INDEX redrives_running ON {schema}.redrives (consumer, version, created_at) WHERE state = 'running'::text;

-- What sagas have sent. A retry sends the stored bytes again. Dispatchers ask here before they carry out a command: one that
-- is closed is not carried out. Reactors keep theirs here too, with the event's id as the key, run 0 and without an instance.
CREATE TABLE {schema}.saga_commands (
  command      uuid NOT NULL,
  saga         text COLLATE "C" NOT NULL,
  key          text COLLATE "C" NOT NULL,
  run          integer NOT NULL,
  step         text NOT NULL,
  direction    text NOT NULL,  -- 'do', 'undo', 'end'
  intent       integer NOT NULL,
  undoes       uuid,  -- of an undo
  type         text NOT NULL,
  target       text NOT NULL DEFAULT ''::text,
  content_type text NOT NULL,
  data         bytea NOT NULL,
  state        text NOT NULL DEFAULT 'sent'::text,  -- 'sent', then as the reply says: 'done', 'refused', 'expired', 'failed'
  code         text NOT NULL DEFAULT ''::text,
  reason       text NOT NULL DEFAULT ''::text,
  closed       boolean NOT NULL DEFAULT false,  -- its step is over: it must not be carried out any more
  position     bigint NOT NULL DEFAULT 0,  -- of a reactor's: of the event that brought it about
  sent_at      timestamptz NOT NULL DEFAULT clock_timestamp(),
  resent_at    timestamptz,
  replied_at   timestamptz,
  PRIMARY KEY (command)
) WITH (fillfactor=80, autovacuum_vacuum_scale_factor=0.05);
CREATE INDEX saga_commands_alone ON {schema}.saga_commands (saga, sent_at) WHERE run = 0;
CREATE INDEX saga_commands_of ON {schema}.saga_commands (saga, key, run, sent_at);

-- How many events of a type a saga has dropped for one cause. Findings derive from these rows.
CREATE TABLE {schema}.saga_drops (
  saga       text COLLATE "C" NOT NULL,
  cause      text COLLATE "C" NOT NULL,  -- start, delayed, target, early or unmatched
  type       text COLLATE "C" NOT NULL,  -- of the events
  routing    text NOT NULL,  -- how the definition routed them; a definition that does it differently removes the row
  count      bigint NOT NULL,
  accepted   boolean NOT NULL,
  dropped_at timestamptz NOT NULL DEFAULT clock_timestamp(),  -- the last time
  PRIMARY KEY (saga, cause, type)
);

-- The timeline of an instance. Rows are removed with it. There are no foreign keys: managers alone write here, and looking up
-- the instance for each line would cost more than the line.
CREATE TABLE {schema}.saga_history (
  saga     text COLLATE "C" NOT NULL,
  key      text COLLATE "C" NOT NULL,
  run      integer NOT NULL,
  entry    bigint NOT NULL,
  at       timestamptz NOT NULL DEFAULT clock_timestamp(),
  kind     text NOT NULL,
  step     text NOT NULL DEFAULT ''::text,
  text     text NOT NULL DEFAULT ''::text,
  event    uuid,
  position bigint NOT NULL DEFAULT 0,
  actor    text NOT NULL DEFAULT ''::text,
  reason   text NOT NULL DEFAULT ''::text,
  PRIMARY KEY (saga, key, run, entry)
);

-- What came for an instance that could not take it: because it is paused, or because no program has the version of its definition.
CREATE TABLE {schema}.saga_inputs (
  saga       text COLLATE "C" NOT NULL,
  key        text COLLATE "C" NOT NULL,
  run        integer NOT NULL,
  input      bigint NOT NULL GENERATED ALWAYS AS IDENTITY,  -- in order
  kind       text NOT NULL,  -- 'event', 'reply', 'timer'
  body       bytea NOT NULL,  -- msgpack
  arrived_at timestamptz NOT NULL DEFAULT clock_timestamp(),
  PRIMARY KEY (saga, key, run, input)
);
CREATE INDEX saga_inputs_early ON {schema}.saga_inputs (saga, input) WHERE run = 0;

-- What is known of a saga as a whole. Instances that have ended are removed after a while: no event up to `cleaned` begins one
-- or brings about a command, should it come again, and no run up to `runs` is begun, so that ids of commands are never used twice.
CREATE TABLE {schema}.saga_names (
  saga            text COLLATE "C" NOT NULL,
  cleaned_through bigint NOT NULL DEFAULT 0,
  runs            integer NOT NULL DEFAULT 0,
  types           text[] NOT NULL DEFAULT '{}'::text[],  -- of events that any version has read: what comes for a version that is missing is kept
  newest          integer NOT NULL DEFAULT 0,  -- the highest version that was installed or ran: programs that lack it leave the events to others
  newest_since    timestamptz,
  newest_by       text NOT NULL DEFAULT ''::text,  -- who took a higher one back, and why; '': a program raised it
  newest_why      text NOT NULL DEFAULT ''::text,
  PRIMARY KEY (saga)
);

CREATE TABLE {schema}.saga_plan_items (
  plan    uuid NOT NULL,
  item    integer NOT NULL,
  key     text COLLATE "C" NOT NULL,
  run     integer NOT NULL,
  state   text NOT NULL DEFAULT 'open'::text,  -- 'open', 'done', 'refused'
  result  text NOT NULL DEFAULT ''::text,  -- why it was refused
  done_at timestamptz,
  PRIMARY KEY (plan, item),
  CONSTRAINT saga_plan_items_plan_fkey FOREIGN KEY (plan) REFERENCES {schema}.saga_plans(plan) ON DELETE CASCADE
);
CREATE INDEX saga_plan_items_key ON {schema}.saga_plan_items (key, run);
CREATE INDEX saga_plan_items_open ON {schema}.saga_plan_items (plan, item) WHERE state = 'open'::text;

-- What operators decide: a frozen plan that managers carry out, item by item, and that says who and why.
CREATE TABLE {schema}.saga_plans (
  plan       uuid NOT NULL,
  saga       text COLLATE "C" NOT NULL,
  action     text NOT NULL,  -- 'retry', 'answer', 'cancel', 'mark', 'skip', 'pause', 'resume'
  step       text NOT NULL DEFAULT ''::text,
  arguments  bytea NOT NULL DEFAULT '\x'::bytea,  -- JSON
  actor      text NOT NULL,
  reason     text NOT NULL,
  selection  text NOT NULL,  -- what was asked for, as people read it
  state      text NOT NULL DEFAULT 'running'::text,  -- 'running', 'done', 'cancelled'
  items      integer NOT NULL,
  done       integer NOT NULL DEFAULT 0,
  refused    integer NOT NULL DEFAULT 0,
  rate       double precision NOT NULL DEFAULT 0,  -- items a second; 0: no limit
  next_at    timestamptz NOT NULL DEFAULT clock_timestamp(),
  created_at timestamptz NOT NULL DEFAULT clock_timestamp(),
  ended_at   timestamptz,
  ended_by   text NOT NULL DEFAULT ''::text,  -- who cancelled it, and why
  ended_why  text NOT NULL DEFAULT ''::text,
  PRIMARY KEY (plan)
);
CREATE INDEX saga_plans_created ON {schema}.saga_plans (created_at);
CREATE INDEX saga_plans_running ON {schema}.saga_plans (saga, created_at) WHERE state = 'running'::text;

-- One row for each run of an instance: at most one of a key is under way.
CREATE TABLE {schema}.sagas (
  saga           text COLLATE "C" NOT NULL,
  key            text COLLATE "C" NOT NULL,
  run            integer NOT NULL,
  version        integer NOT NULL,  -- of the definition that it began with, and keeps
  kind           text NOT NULL,  -- 'process', 'flow', 'after'
  state          text NOT NULL,  -- 'running', 'compensating', 'completed', 'compensated'
  stuck          text NOT NULL DEFAULT ''::text,  -- the reason; '': it goes on by itself
  stuck_step     text NOT NULL DEFAULT ''::text,
  stuck_text     text NOT NULL DEFAULT ''::text,
  stuck_since    timestamptz,
  paused_at      timestamptz,  -- what comes in meanwhile is in saga_inputs
  paused_by      text NOT NULL DEFAULT ''::text,
  paused_why     text NOT NULL DEFAULT ''::text,
  awaits         text NOT NULL DEFAULT ''::text,  -- for people
  progress       bytea NOT NULL,  -- JSON: the steps
  content_type   text NOT NULL,
  data           bytea NOT NULL,  -- the user's state
  started_by     uuid NOT NULL,  -- the event
  tenant         text NOT NULL DEFAULT ''::text,
  correlation_id text NOT NULL DEFAULT ''::text,
  entries        bigint NOT NULL DEFAULT 0,  -- how many lines of history there are
  held           integer NOT NULL DEFAULT 0,  -- how many rows it has in saga_inputs
  began          bigint NOT NULL DEFAULT 0,  -- the position of the event that began it
  position       bigint NOT NULL DEFAULT 0,  -- the highest of the events that it has seen
  reopened       boolean NOT NULL DEFAULT false,  -- it had ended, and a late answer made it compensate; another run may be under way
  revision       bigint NOT NULL DEFAULT 1,
  started_at     timestamptz NOT NULL DEFAULT clock_timestamp(),
  changed_at     timestamptz NOT NULL DEFAULT clock_timestamp(),
  ended_at       timestamptz,
  waits_since    timestamptz,  -- since when it waits for an answer that no timer bounds
  retries_since  timestamptz,  -- since when something of it waits to be tried again
  key_epoch      uuid,  -- from which the keys of its calls derive; NULL if that is the first epoch of this store
  PRIMARY KEY (saga, key, run)
) WITH (fillfactor=70, autovacuum_vacuum_scale_factor=0.05);
CREATE INDEX sagas_ended ON {schema}.sagas (saga, ended_at) WHERE ended_at IS NOT NULL;
CREATE INDEX sagas_held ON {schema}.sagas (saga, held) WHERE held > 0 AND paused_at IS NULL;
CREATE UNIQUE INDEX sagas_live ON {schema}.sagas (saga, key) WHERE ended_at IS NULL AND NOT reopened;
CREATE INDEX sagas_open ON {schema}.sagas (saga, state, changed_at, key, run) WHERE ended_at IS NULL;
CREATE INDEX sagas_paused ON {schema}.sagas (saga, paused_at, key, run) WHERE paused_at IS NOT NULL;
CREATE INDEX sagas_retrying ON {schema}.sagas (saga, retries_since, key, run) WHERE retries_since IS NOT NULL;
CREATE INDEX sagas_stuck ON {schema}.sagas (saga, stuck_since, key, run) WHERE stuck <> ''::text;
CREATE INDEX sagas_waiting ON {schema}.sagas (saga, waits_since, key, run) WHERE waits_since IS NOT NULL;

-- What operators have done to scheduled jobs. The rows outlive the job.
CREATE TABLE {schema}.schedule_actions (
  id     uuid NOT NULL DEFAULT gen_random_uuid(),
  job    text COLLATE "C" NOT NULL,
  tenant text COLLATE "C" NOT NULL,  -- '' for an action on the whole job
  action text NOT NULL,  -- run, pause, resume or remove
  actor  text NOT NULL,
  reason text NOT NULL,
  result text NOT NULL,  -- a description that names no tenant
  at     timestamptz NOT NULL DEFAULT clock_timestamp(),
  PRIMARY KEY (id)
);
CREATE INDEX schedule_actions_history ON {schema}.schedule_actions (job, at);

-- What became of each slot. The timer that a firing waits for, or is carried out under, is of queue 'schedule:' and the job.
CREATE TABLE {schema}.schedule_firings (
  job          text COLLATE "C" NOT NULL,
  tenant       text COLLATE "C" NOT NULL,
  slot         timestamptz NOT NULL,
  state        text NOT NULL,  -- 'waiting', 'running', 'retrying'; 'done', 'failed', 'missed', 'replaced'
  attempt      integer NOT NULL DEFAULT 0,  -- how often it was begun
  failures     integer NOT NULL DEFAULT 0,  -- how many attempts failed, or ended with their process
  token        bigint NOT NULL DEFAULT 0,  -- of the attempt that may save progress
  owner        text NOT NULL DEFAULT ''::text,  -- of the last attempt
  progress     bytea NOT NULL DEFAULT '\x'::bytea,  -- the job's own
  error        text NOT NULL DEFAULT ''::text,  -- of the last attempt that failed, or why it was missed
  started_at   timestamptz,
  ended_at     timestamptz,
  requested_at timestamptz,  -- NULL unless an operator has started or repeated the firing
  PRIMARY KEY (job, tenant, slot)
) WITH (fillfactor=80, autovacuum_vacuum_scale_factor=0.05);
CREATE INDEX schedule_firings_ended ON {schema}.schedule_firings (ended_at) WHERE ended_at IS NOT NULL;
CREATE INDEX schedule_firings_open ON {schema}.schedule_firings (job, tenant, slot) WHERE ended_at IS NULL;

-- A job, or a job of one tenant, as the program that registered it last defines it. What is due when is decided by these
-- rows, so that any program does it, also one that does not know the job; a timer of queue 'schedules' tells it when to look.
CREATE TABLE {schema}.schedules (
  job              text COLLATE "C" NOT NULL,
  tenant           text COLLATE "C" NOT NULL,  -- '' for a job without tenants
  expression       text NOT NULL,  -- cron, as it was written
  zone             text NOT NULL,
  missed           text NOT NULL,  -- 'once', 'skip', 'all'
  overlap          text NOT NULL,  -- 'forbid', 'allow', 'replace'
  too_late         interval NOT NULL,  -- 0: never
  next_slot        timestamptz NOT NULL,  -- the first that nothing has been decided about
  last_slot        timestamptz,  -- the last that something has
  seen_at          timestamptz NOT NULL,  -- when a program said last that it knows the job
  created_at       timestamptz NOT NULL DEFAULT clock_timestamp(),
  paused_at        timestamptz,  -- NULL unless an operator has paused the job for this tenant alone
  held_slot        timestamptz,  -- the next slot of a paused schedule, whose next_slot is in the year 9000; otherwise NULL
  listed           boolean,  -- true if a program had the tenant when it last refreshed the job; seen_at then is that of the job's first listed rows
  former_calendars jsonb,
  PRIMARY KEY (job, tenant)
) WITH (fillfactor=70, autovacuum_vacuum_scale_factor=0.05);
CREATE TRIGGER hold_paused_schedule BEFORE INSERT OR UPDATE OF next_slot, paused_at ON {schema}.schedules
  FOR EACH ROW EXECUTE FUNCTION {schema}.hold_paused_schedule();

-- A segment is a set of partitions owned by one worker. Its floor holds for all of them; a partition that is ahead of
-- the floor has a row in checkpoints.
CREATE TABLE {schema}.segments (
  consumer           text COLLATE "C" NOT NULL,
  version            integer NOT NULL,
  segment            integer NOT NULL,
  first_partition    integer NOT NULL,
  last_partition     integer NOT NULL,
  owner              text NOT NULL DEFAULT ''::text,
  epoch              bigint NOT NULL DEFAULT 0,  -- fencing: rises with every takeover
  parked_rev         bigint NOT NULL DEFAULT 0,  -- rises when a sequence is parked or released
  floor              bigint NOT NULL DEFAULT 0,
  expires_at         timestamptz NOT NULL DEFAULT '-infinity'::timestamp with time zone,
  committed_at       timestamptz,
  timeline           bigint NOT NULL DEFAULT {schema}.server_timeline(),  -- of the lease
  restarts           integer NOT NULL DEFAULT 0,  -- takeovers in a row of a lease that was not released
  restarted_at       timestamptz NOT NULL DEFAULT '-infinity'::timestamp with time zone,  -- the latest of them; a later commit voids the count
  restarts_settle_at timestamptz NOT NULL DEFAULT '-infinity'::timestamp with time zone,  -- so does a lease that is renewed beyond this time
  PRIMARY KEY (consumer, version, segment) WITH (deduplicate_items=off),
  CONSTRAINT segments_consumer_version_fkey FOREIGN KEY (consumer, version) REFERENCES {schema}.consumers(consumer, version) ON DELETE CASCADE
) WITH (autovacuum_vacuum_scale_factor=0, autovacuum_vacuum_threshold=1000, fillfactor=10);
CREATE TRIGGER fence_projection AFTER UPDATE OF owner, committed_at ON {schema}.segments
  FOR EACH ROW WHEN (new.owner <> ALL (ARRAY[''::text, 'hold'::text, 'operator'::text])) EXECUTE FUNCTION {schema}.fence_projection();
CREATE TRIGGER fence_timeline BEFORE UPDATE OF epoch, expires_at, committed_at ON {schema}.segments
  FOR EACH ROW WHEN (old.timeline <> NULLIF({schema}.server_timeline(), 0)) EXECUTE FUNCTION {schema}.fence_timeline();

CREATE TABLE {schema}.shapes (
  scope    text COLLATE "C" NOT NULL,  -- an aggregate, a consumer of other events, a saga's state, or the commands
  revision bigint NOT NULL,  -- detects concurrent checks
  record   jsonb NOT NULL,
  PRIMARY KEY (scope)
);

-- Has one row if the store is a shard. All shards of a cluster name the same directory.
CREATE TABLE {schema}.shard (
  singleton boolean NOT NULL DEFAULT true,
  name      text NOT NULL,
  id        uuid NOT NULL DEFAULT gen_random_uuid(),
  cluster   uuid NOT NULL,  -- the id of the directory shard
  directory text NOT NULL,  -- its name
  watched   boolean NOT NULL DEFAULT false,  -- a program that releases held tenants has used this shard
  PRIMARY KEY (singleton),
  CONSTRAINT shard_singleton_check CHECK (singleton)
);

-- The directory. Only one shard has rows in these two tables.
CREATE TABLE {schema}.shard_members (
  name text NOT NULL,
  id   uuid NOT NULL,
  PRIMARY KEY (name)
);

CREATE TABLE {schema}.store (
  singleton         boolean NOT NULL DEFAULT true,
  epoch             uuid NOT NULL DEFAULT gen_random_uuid(),  -- changes when history may have changed
  system_identifier bigint NOT NULL,  -- the cluster and database that the epoch is for
  database_oid      oid NOT NULL,
  partitions        integer NOT NULL,
  range_size        bigint NOT NULL,
  created_at        timestamptz NOT NULL DEFAULT clock_timestamp(),
  outbox_cleaned    bigint NOT NULL DEFAULT 0,
  secret            bytea NOT NULL,
  timeline          bigint NOT NULL DEFAULT {schema}.server_timeline(),
  timeline_start    bigint NOT NULL DEFAULT 0,  -- positions of this timeline lie above
  skipped           int8range[] NOT NULL DEFAULT '{}'::int8range[],  -- per failover: from the end of the log to the new start
  tenants           boolean NOT NULL DEFAULT false,
  tenant_changes    uuid NOT NULL DEFAULT '00000000-0000-0000-0000-000000000000'::uuid,
  PRIMARY KEY (singleton),
  CONSTRAINT store_partitions_check CHECK (partitions >= 1 AND partitions <= 4096),
  CONSTRAINT store_range_size_check CHECK (range_size >= 100),
  CONSTRAINT store_singleton_check CHECK (singleton)
);
CREATE TRIGGER guard_cleaning AFTER UPDATE OF outbox_cleaned ON {schema}.store
  FOR EACH ROW EXECUTE FUNCTION {schema}.guard_cleaning();
CREATE TRIGGER hold_tenants AFTER UPDATE OF epoch, system_identifier, database_oid, timeline ON {schema}.store
  FOR EACH ROW WHEN (old.epoch <> new.epoch OR old.system_identifier <> new.system_identifier OR old.database_oid <> new.database_oid OR old.timeline <> new.timeline) EXECUTE FUNCTION {schema}.hold_tenants();
CREATE TRIGGER keep_epoch AFTER UPDATE OF epoch ON {schema}.store
  FOR EACH ROW WHEN (old.epoch IS DISTINCT FROM new.epoch) EXECUTE FUNCTION {schema}.keep_epoch();

-- Several snapshots of a stream. Programs of version 2 and before keep theirs in the table snapshots.
CREATE TABLE {schema}.stream_snapshots (
  stream_id    text COLLATE "C" NOT NULL,
  fingerprint  text COLLATE "C" NOT NULL,
  version      bigint NOT NULL,
  position     bigint NOT NULL,
  content_type text COLLATE "C" NOT NULL,
  data         bytea NOT NULL,
  taken_at     timestamptz NOT NULL DEFAULT clock_timestamp(),
  PRIMARY KEY (stream_id, fingerprint, version)
);

-- The arbiter of versions. Version 0: the row was made only to be locked, the stream does not exist.
CREATE TABLE {schema}.streams (
  stream_id        text COLLATE "C" NOT NULL,
  version          bigint NOT NULL,
  partition        integer NOT NULL,
  closed           boolean NOT NULL DEFAULT false,
  truncated_before bigint NOT NULL DEFAULT 0,
  floor_position   bigint NOT NULL DEFAULT 0,  -- no event of the stream lies at or below: prunes old ranges
  partition_key    text COLLATE "C" NOT NULL DEFAULT ''::text,  -- '' stands for the stream itself
  last_event_id    uuid,  -- the last event that an append or import stored; earlier releases may have left it behind
  PRIMARY KEY (stream_id)
) WITH (fillfactor=70, autovacuum_vacuum_scale_factor=0.05);
CREATE INDEX streams_key ON {schema}.streams (partition_key) WHERE partition_key <> ''::text;

-- Rows are never deleted, so a forgotten subject cannot get a new key.
CREATE TABLE {schema}.subject_keys (
  subject text COLLATE "C" NOT NULL,
  wrapped bytea,  -- a Tink keyset, wrapped by keyring.root; NULL once forgotten
  erasure bigint,  -- keyring.erasures after the subject was forgotten
  had_key boolean NOT NULL DEFAULT true,  -- false if it was forgotten before it had any value
  PRIMARY KEY (subject),
  CONSTRAINT subject_keys_check CHECK ((wrapped IS NULL) <> (erasure IS NULL))
);
CREATE INDEX subject_keys_erasure ON {schema}.subject_keys (erasure) WHERE erasure IS NOT NULL;

-- Who must have passed a message before it may go. A group is the set of its rows; one that stayed behind for longer than
-- the retention is lost and holds nothing back. start_position is where a consumer begins that wants only what is new.
CREATE TABLE {schema}.subscribers (
  topic          text COLLATE "C" NOT NULL,
  group_name     text COLLATE "C" NOT NULL,
  consumer       text COLLATE "C" NOT NULL,
  version        integer NOT NULL,
  state          text NOT NULL DEFAULT 'following'::text,
  since          timestamptz NOT NULL DEFAULT clock_timestamp(),
  start_position bigint NOT NULL DEFAULT 0,
  PRIMARY KEY (topic, group_name, consumer, version),
  CONSTRAINT subscribers_consumer_version_fkey FOREIGN KEY (consumer, version) REFERENCES {schema}.consumers(consumer, version) ON DELETE CASCADE,
  CONSTRAINT subscribers_state_check CHECK (state = ANY (ARRAY['following'::text, 'lost'::text]))
);
CREATE INDEX subscribers_consumer ON {schema}.subscribers (consumer, version);

-- A row is written before a handler is called and deleted after it returns, but only for a while after a crash.
CREATE TABLE {schema}.suspects (
  id       uuid NOT NULL DEFAULT gen_random_uuid(),
  consumer text COLLATE "C" NOT NULL,
  version  integer NOT NULL,
  messages bigint[] NOT NULL,  -- hashes of their IDs
  deaths   integer NOT NULL,  -- includes the call that the row was written for
  owner    text NOT NULL,  -- the process that makes that call; '' if there is no call
  noted_at timestamptz NOT NULL DEFAULT clock_timestamp(),
  PRIMARY KEY (id)
) WITH (autovacuum_vacuum_scale_factor=0, autovacuum_vacuum_threshold=1000);

-- The latest removals of rows from event_tags. Each removal adds a row and deletes the earlier rows of its scope. It skips
-- those that are locked, so that erasures and deletions never wait for each other here.
CREATE TABLE {schema}.tag_removals (
  scope bigint NOT NULL,  -- tag_scope of a tag's name and a tenant
  id    uuid NOT NULL DEFAULT gen_random_uuid(),
  PRIMARY KEY (scope, id)
);

-- One row for each stored event type that has a tag or a unique key of this name.
CREATE TABLE {schema}.tagged_types (
  name           text COLLATE "C" NOT NULL,
  type           text COLLATE "C" NOT NULL,
  is_unique      boolean NOT NULL,
  tagged_through bigint NOT NULL DEFAULT 0,  -- all events of the type at or below this position have their rows
  enforced_after bigint,
  relaxed        boolean NOT NULL DEFAULT false,  -- the backfill waits until the name is enforced again
  history_end    bigint NOT NULL DEFAULT 0,
  joining        boolean NOT NULL DEFAULT false,  -- the type extends an installed key, so its history delays only its own claims
  failed_at      bigint NOT NULL DEFAULT 0,  -- the position of an event that stops the backfill
  ready          boolean NOT NULL GENERATED ALWAYS AS (COALESCE(tagged_through >= enforced_after, false)) STORED,
  PRIMARY KEY (type, name)
);

-- The latest move of a tenant into or out of this store. A store without tenants has one row, for the tenant ''.
CREATE TABLE {schema}.tenant_moves (
  tenant          text COLLATE "C" NOT NULL,
  mover           bigint NOT NULL DEFAULT 0,  -- the call that may continue the move
  copied          bigint NOT NULL DEFAULT 0,  -- the last call that completed a copy; both stores must agree on it
  resumes_as      text NOT NULL DEFAULT 'active'::text,  -- the tenant's state before and after the move
  store_state     text NOT NULL DEFAULT 'active'::text,  -- the state of the tenant '', which has no row in tenants
  pause_ends      timestamptz,  -- when the tenant reopens, unless it has left
  paused          interval NOT NULL DEFAULT '00:00:00'::interval,  -- the length of the pauses that have ended
  erasures_resume timestamptz,  -- erasures are refused until then, because they would miss the target's copy
  copying         bigint NOT NULL DEFAULT 0,  -- the call that may have a copy on another shard
  PRIMARY KEY (tenant)
);
CREATE TRIGGER keep_fence BEFORE UPDATE ON {schema}.tenant_moves
  FOR EACH ROW EXECUTE FUNCTION {schema}.keep_fence();

-- A row stays after its tenant was deleted or has moved.
CREATE TABLE {schema}.tenants (
  name         text COLLATE "C" NOT NULL,
  state        text NOT NULL,
  since        timestamptz NOT NULL DEFAULT clock_timestamp(),
  actor        text NOT NULL DEFAULT ''::text,
  reason       text NOT NULL DEFAULT ''::text,
  secret       bytea NOT NULL,  -- the key for hashing the tenant's requests
  frozen_since timestamptz,  -- equals since while a move copies the work of a tenant that is leaving
  fence        text NOT NULL DEFAULT ''::text,  -- held until the other shards have answered, or outdated if one has a newer copy
  fenced_state text NOT NULL DEFAULT ''::text,  -- the state before the fence
  arrival      jsonb,  -- which tokens of its earlier shards this store honours; NULL unless the tenant has moved here
  PRIMARY KEY (name),
  CONSTRAINT tenants_name_check CHECK (name ~ '^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$'::text),
  CONSTRAINT tenants_state_check CHECK (state = ANY (ARRAY['active'::text, 'suspended'::text, 'draining'::text, 'leaving'::text, 'arriving'::text, 'left'::text, 'deleting'::text, 'deleted'::text]))
);
CREATE INDEX tenants_inactive ON {schema}.tenants (name) WHERE state <> 'active'::text;
CREATE TRIGGER check_placed AFTER INSERT ON {schema}.tenants
  FOR EACH ROW EXECUTE FUNCTION {schema}.check_placed();
CREATE TRIGGER check_tenant_deletion AFTER UPDATE ON {schema}.tenants
  FOR EACH ROW WHEN (new.state = 'deleting'::text AND old.state <> 'deleting'::text) EXECUTE FUNCTION {schema}.check_tenant_deletion();
CREATE TRIGGER check_tenant_return AFTER UPDATE ON {schema}.tenants
  FOR EACH ROW WHEN (old.state = 'left'::text AND new.state <> 'left'::text) EXECUTE FUNCTION {schema}.check_tenant_return();
CREATE TRIGGER end_pause AFTER UPDATE ON {schema}.tenants
  FOR EACH ROW WHEN ((old.state = ANY (ARRAY['draining'::text, 'leaving'::text])) AND (new.state <> ALL (ARRAY['draining'::text, 'leaving'::text]))) EXECUTE FUNCTION {schema}.end_pause();
CREATE TRIGGER keep_fence BEFORE UPDATE ON {schema}.tenants
  FOR EACH ROW WHEN (old.fence <> ''::text AND new.fence <> ''::text AND old.state <> new.state) EXECUTE FUNCTION {schema}.keep_fence();
CREATE TRIGGER note_tenant_change AFTER DELETE OR UPDATE ON {schema}.tenants
  FOR EACH ROW WHEN (old.state = 'active'::text) EXECUTE FUNCTION {schema}.note_tenant_change();
CREATE TRIGGER resume_tenant_timers AFTER UPDATE ON {schema}.tenants
  FOR EACH ROW WHEN (old.state <> 'active'::text AND old.state <> new.state AND (new.state <> ALL (ARRAY['left'::text, 'deleting'::text, 'deleted'::text]))) EXECUTE FUNCTION {schema}.resume_tenant_timers();
CREATE TRIGGER store_arrived_work AFTER UPDATE ON {schema}.tenants
  FOR EACH ROW WHEN (old.state = 'arriving'::text AND new.state <> 'arriving'::text) EXECUTE FUNCTION {schema}.store_arrived_work();

-- A timer is claimed for as long as its lease lasts, under a token that rises with each claim, and with everything else that
-- takes the timer from who has claimed it. Who finishes it must know the token. While it is claimed, due_at stays what it
-- was; visible_at is when the next claim may find it: the due time, the end of the pause before it is tried again, or the
-- end of the lease.
CREATE TABLE {schema}.timers (
  queue      text COLLATE "C" NOT NULL,  -- whose they are: a saga, the schedules
  name       text COLLATE "C" NOT NULL,
  id         bigint NOT NULL GENERATED ALWAYS AS IDENTITY,  -- of the row: tokens begin anew when a name is set after its timer is gone
  due_at     timestamptz NOT NULL,
  visible_at timestamptz NOT NULL,
  token      bigint NOT NULL DEFAULT 0,
  owner      text NOT NULL DEFAULT ''::text,  -- who has claimed it; '': nobody
  attempts   integer NOT NULL DEFAULT 0,  -- how many have failed
  does       text NOT NULL DEFAULT ''::text,  -- for people
  error      text NOT NULL DEFAULT ''::text,  -- of the last attempt
  payload    bytea NOT NULL DEFAULT '\x'::bytea,
  set_at     timestamptz NOT NULL DEFAULT clock_timestamp(),
  tenant     text COLLATE "C" NOT NULL DEFAULT ''::text,
  PRIMARY KEY (queue, name)
) WITH (autovacuum_vacuum_scale_factor=0, autovacuum_vacuum_threshold=1000);
CREATE INDEX timers_failed ON {schema}.timers (queue, visible_at, name) WHERE attempts > 0;
CREATE INDEX timers_tenant ON {schema}.timers (tenant, queue, visible_at) WHERE tenant <> ''::text;
CREATE INDEX timers_visible ON {schema}.timers ((queue || ''::text), visible_at, (id + 0));

-- The builds that have reached their target in the reader's snapshot. The SQL view of a projection looks itself up here
-- with its owner's rights, so its readers need none on the store.
--
-- A view's definition does not follow snapshots. A long transaction can therefore be led to a rebuilt schema whose rows it
-- cannot see. Its snapshot of pg_namespace then disagrees with to_regnamespace, which is always current.
CREATE OR REPLACE VIEW {schema}.projection_complete AS
SELECT v.consumer, v.version FROM {schema}.projection_versions v
 WHERE v.target <= coalesce((SELECT min(s.floor) FROM {schema}.segments s WHERE s.consumer = v.consumer AND s.version = v.version), v.backfilled)
   AND (v.tables IS NULL OR (SELECT n.oid = to_regnamespace(n.nspname) FROM pg_namespace n WHERE n.nspname = (v.consumer || '_v' || v.version)::name));
