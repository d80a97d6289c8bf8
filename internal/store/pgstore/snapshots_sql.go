package pgstore

import "github.com/daybook-go/daybook/internal/privacy/keyring"

// snapshotSavePersonalSQL also refuses a snapshot that an erasure has overtaken. An erasure that begins later waits for
// this transaction, and then deletes the snapshot.
var snapshotSavePersonalSQL = snapshotInsertSQL + `
   AND NOT ` + keyring.ErasedAfterSQL("$8", "$9") + `
ON CONFLICT DO NOTHING`

const (
	snapshotLoadSQL = `
SELECT version, position, content_type, data, taken_at FROM {schema}.stream_snapshots
 WHERE stream_id = $1 AND fingerprint = $2 AND version < $3 ORDER BY version DESC LIMIT 1`

	snapshotInsertSQL = `
INSERT INTO {schema}.stream_snapshots (stream_id, fingerprint, version, position, content_type, data, taken_at)
SELECT $1, $2, $3, $4, $5, $6, $7
 WHERE NOT EXISTS (SELECT FROM {schema}.stream_snapshots s WHERE s.stream_id = $1 AND s.fingerprint = $2 AND s.version >= $3)
   AND NOT {schema}.is_deleted($1)`

	snapshotSaveSQL = snapshotInsertSQL + `
ON CONFLICT DO NOTHING`

	snapshotTrimSQL = `
DELETE FROM {schema}.stream_snapshots s
 WHERE s.stream_id = $1 AND s.fingerprint = $2
   AND s.version < (SELECT k.version FROM {schema}.stream_snapshots k
                     WHERE k.stream_id = $1 AND k.fingerprint = $2 ORDER BY k.version DESC OFFSET $3 LIMIT 1)`

	snapshotDeleteSQL = `DELETE FROM {schema}.stream_snapshots WHERE stream_id = $1`

	snapshotDeleteManySQL = `
WITH step AS (
  SELECT stream_id, fingerprint, version FROM {schema}.stream_snapshots
   WHERE stream_id >= $1 AND stream_id < $2 ORDER BY stream_id, fingerprint, version LIMIT $3),
gone AS (
  DELETE FROM {schema}.stream_snapshots s USING step
   WHERE s.stream_id = step.stream_id AND s.fingerprint = step.fingerprint AND s.version = step.version)
SELECT count(*), coalesce(max(stream_id), '') FROM step`
)
