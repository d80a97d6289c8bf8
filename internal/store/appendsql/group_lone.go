package appendsql

import (
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
)

// A group of one append has a single verdict, so its statements need far fewer plan nodes than those of any group. The
// first locks and checks the streams, and the second writes.
type loneStatements struct{ lock, unkeyed, keyed string }

const (
	// loneLockSQL returns those of the streams $1 that it could lock, and that have the versions $2 and the last events
	// $3, with the positions $5. Its setting says whether that holds for all, and whether the key's lock in $4 was free.
	loneLockSQL = `
SELECT array_agg(s.stream_id),
       set_config('daybook.group_ready', (count(*) = cardinality($1::text[]) AND pg_try_advisory_xact_lock(($4::bigint[])[1]) IS NOT FALSE)::text, true)
  FROM (SELECT stream_id FROM {schema}.streams
         WHERE stream_id = ANY ($1::text[]) AND NOT closed AND version = ($2::bigint[])[array_position($1::text[], stream_id)]
           AND (coalesce(($3::uuid[])[array_position($1::text[], stream_id)], last_event_id) IS NOT DISTINCT FROM last_event_id
                OR {schema}.is_event(stream_id, version, ($3::uuid[])[array_position($1::text[], stream_id)],
                                     ($5::bigint[])[array_position($1::text[], stream_id)]))
           FOR NO KEY UPDATE SKIP LOCKED) s`

	// The CTE accepted has one row with the time of the append, or none.
	loneUnkeyedSQL = `
WITH accepted AS MATERIALIZED (SELECT coalesce($4::timestamptz, clock_timestamp()) AS at WHERE current_setting('daybook.group_ready', true) = 'true'),`

	loneKeyedSQL = `
WITH accepted AS (
  INSERT INTO {schema}.outcomes (part, scope, key, call, request, kind, code, reason, content_type, result, streams, versions, events, stored_at)
  SELECT (SELECT t.turn % 2 FROM {schema}.outcome_turn t WHERE t.singleton), $18::text, $19::text, $20::uuid, $21::bytea, $22::int, $23::text,
         $24::text, $25::text, $26::bytea, $1::text[], $2::bigint[], $27::int[], coalesce($4::timestamptz, clock_timestamp())
   WHERE current_setting('daybook.group_ready', true) = 'true' AND NOT EXISTS (SELECT FROM {schema}.outcomes o WHERE o.scope = $18 AND o.key = $19)
  RETURNING stored_at AS at),`

	// loneInsertSQL gives the streams $1 the versions $2 and the last events $3. $5 to $9 have one element per event. The
	// lateral subquery keeps the events in their order.
	loneInsertSQL = `
h AS (
  UPDATE {schema}.streams SET version = ($2::bigint[])[array_position($1::text[], stream_id)], last_event_id = ($3::uuid[])[array_position($1::text[], stream_id)]
   WHERE stream_id = ANY ($1::text[]) AND EXISTS (SELECT FROM accepted)
  RETURNING stream_id, partition, partition_key)
INSERT INTO {schema}.events (stream_id, version, id, type, data, partition, partition_key, recorded_at,
       content_type, schema_version, flags, tenant, correlation_id, causation_id, actor, headers)
SELECT e.*, s.*, (SELECT at FROM accepted), $10::text, $11::int, $12::int, $13::text, $14::text, $15::text, $16::text, $17::bytea
  FROM (SELECT unnest($5::text[]), unnest($6::bigint[]), unnest($7::uuid[]), unnest($8::text[]), unnest($9::bytea[])) AS e(stream_id, version, id, type, data),
       LATERAL (SELECT h.partition, h.partition_key FROM h WHERE h.stream_id = e.stream_id OFFSET 0) s
RETURNING position, partition, partition_key, recorded_at`
)

// queueLone is [Statements.QueueSmallGroup] for an append with a key or with several streams. Each write must have
// events, and none may be published.
func (s *Statements) queueLone(b *pgx.Batch, g *Group, r *Rows, at *time.Time) bool {
	c := &r.events
	if len(c.ids) > maxSmallEvents || slices.Contains(g.counts, 0) || r.Mapped() > 0 || len(r.runs.topics) > 0 || !c.equalMetadata() {
		return false
	}
	versions := make([]int64, len(c.ids))
	ends := make([]int64, len(g.streams))
	for i, write := range g.eventWrites {
		versions[i] = g.minVersions[write-1] + int64(c.offsets[i])
		ends[write-1] = versions[i]
	}
	sql := s.lone.unkeyed
	args := c.appendSharedMetadata([]any{g.streams, ends, g.lastAfter, at, c.streams, versions, c.ids, c.types, c.data})
	if o := &g.outcomes; len(o.keys) > 0 {
		sql = s.lone.keyed
		args = append(args, o.scopes[0], o.keys[0], o.calls[0], o.requests[0], o.kinds[0], o.codes[0], o.texts[0], o.contentTypes[0], o.results[0], g.counts)
	}
	g.Results = make([]WriteResult, len(g.streams))
	b.Queue(groupSettingsSQL)
	b.Queue(s.lone.lock, g.streams, g.minVersions, g.lastBefore, g.outcomes.locks, g.lastPositions).QueryRow(g.scanUnchanged)
	b.Queue(sql, args...).Query(g.scanEvents)
	return true
}

func (g *Group) scanUnchanged(row pgx.Row) error {
	var unchanged []string
	err := row.Scan(&unchanged, nil)
	for i, stream := range g.streams {
		g.Results[i].Changed = !slices.Contains(unchanged, stream)
	}
	return err
}
