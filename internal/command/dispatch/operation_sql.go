package dispatch

import (
	"github.com/daybook-go/daybook/internal/command/dispatch/commandadmin"
	"github.com/daybook-go/daybook/internal/command/dispatch/queue"
)

// finishSQL stores only the first result of a command. It creates the operation if there is none, so that the reply is
// sent once.
const finishSQL = `
INSERT INTO {schema}.operations AS o (id, scope, type, state, progress, note, code, reason, content_type, result, stream, version, token,
       deadline, accepted_at, started_at, changed_at, finished_at, failures)
SELECT u.id::uuid, u.scope, u.type, u.state, u.progress, u.note, u.code, u.reason, u.content_type, u.result, u.stream, u.version, u.token,
       u.deadline, u.accepted, t.now - make_interval(secs => u.age), t.now, t.now, u.failures
  FROM (SELECT clock_timestamp() AS now) t,
       unnest($1::text[], $2::text[], $3::text[], $4::text[], $5::real[], $6::text[], $7::text[], $8::text[], $9::text[], $10::bytea[],
              $11::text[], $12::bigint[], $13::text[], $14::timestamptz[], $15::timestamptz[], $16::double precision[], $17::int[])
       AS u(id, scope, type, state, progress, note, code, reason, content_type, result, stream, version, token, deadline, accepted, age, failures)
ON CONFLICT (id) DO UPDATE
   SET state = excluded.state, progress = excluded.progress, note = excluded.note, code = excluded.code, reason = excluded.reason,
       content_type = excluded.content_type, result = excluded.result, stream = excluded.stream, version = excluded.version,
       token = excluded.token, started_at = coalesce(o.started_at, excluded.started_at), changed_at = excluded.changed_at,
       finished_at = excluded.finished_at, failures = greatest(o.failures, excluded.failures), revision = o.revision + 1
 WHERE o.finished_at IS NULL
RETURNING o.id::text`

const (
	storeRetriesSQL = `
INSERT INTO {schema}.operations AS o (id, scope, type, state, reason, deadline, accepted_at, failures, started_at, failing_since, retry_at, pauses, paused)
SELECT u.id::uuid, u.scope, u.type, 'running', u.reason, u.deadline, u.accepted, u.failures,
       now() - make_interval(secs => u.age), now() - make_interval(secs => u.age), now() + make_interval(secs => u.delay),
       u.pauses, make_interval(secs => u.paused)
  FROM unnest($1::text[], $2::text[], $3::text[], $4::text[], $5::timestamptz[], $6::timestamptz[], $7::int[], $8::double precision[], $9::double precision[],
              $10::int[], $11::double precision[])
       AS u(id, scope, type, reason, deadline, accepted, failures, age, delay, pauses, paused)
ON CONFLICT (id) DO UPDATE
   SET state = 'running', reason = excluded.reason, failures = excluded.failures, retry_at = excluded.retry_at,
       pauses = excluded.pauses, paused = excluded.paused,
       failing_since = coalesce(o.failing_since, excluded.failing_since), started_at = coalesce(o.started_at, excluded.started_at),
       changed_at = clock_timestamp(), revision = o.revision + 1
 WHERE o.finished_at IS NULL AND o.failures < excluded.failures`

	statusesSQL = `
SELECT id::text, finished_at IS NOT NULL, failures, CASE WHEN finished_at IS NULL THEN reason ELSE '' END,
       coalesce(now() - failing_since, '0'), coalesce(retry_at - now(), '0'), least(coalesce(pauses, 0), failures), coalesce(paused, '0')
  FROM {schema}.operations WHERE id = ANY ($1::text[]::uuid[]) AND (finished_at IS NOT NULL OR failures > 0)`
)

// cleanSQL skips rows that another session has locked, such as the previous leader's cleaner after a takeover. It
// also skips the operations of failed commands, which hold their errors, and those of commands that have a waiting copy,
// which would run again.
var cleanSQL = `
WITH old AS MATERIALIZED (
  SELECT o.id FROM {schema}.operations o
   WHERE o.finished_at < least(coalesce($2::timestamptz, clock_timestamp()) - $1::interval, $4::timestamptz) AND NOT ` + commandadmin.KeptSQL + `
     AND NOT ` + queue.HasCommandSQL("o.id") + `
   ORDER BY o.finished_at LIMIT $3::int FOR UPDATE SKIP LOCKED),
gone AS (
  DELETE FROM {schema}.operations o WHERE o.id = ANY (ARRAY(SELECT old.id FROM old)) RETURNING 1)
SELECT count(*)::int FROM gone`

// progressSQL stores the progress of running commands.
const progressSQL = `
UPDATE {schema}.operations AS o
   SET state = 'running', progress = u.progress, note = u.note, changed_at = clock_timestamp(), revision = o.revision + 1,
       started_at = coalesce(o.started_at, clock_timestamp() - make_interval(secs => u.age))
  FROM unnest($1::text[], $2::real[], $3::text[], $4::double precision[]) AS u(id, progress, note, age)
 WHERE o.id = ANY ($1::text[]::uuid[]) AND o.id::text = u.id AND o.finished_at IS NULL`
