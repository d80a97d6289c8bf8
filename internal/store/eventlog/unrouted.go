package eventlog

import "context"

// HasUnrouted reports whether an event in (after, through] has no outbox row for topic. Unless types is empty, only
// events that have or replace one of them count. It also reports an event whose row cleanup has removed.
func (r Reader) HasUnrouted(ctx context.Context, topic string, types []string, after, through int64) (bool, error) {
	positions, err := r.Positions(ctx, Query{
		After: after, Through: through, Types: types, Where: unroutedSQL, Args: []any{topic, after, through}, Limit: 1, Unchecked: true,
	})
	return len(positions) > 0, err
}

// unroutedSQL looks for the run of the event's stream that begins last before it. A run stays within a block of 4,096
// positions. $2 and $3 leave out the other table partitions.
const unroutedSQL = `coalesce((
SELECT o.last_position FROM {schema}.outbox o
 WHERE o.first_position BETWEEN e.position >> 12 << 12 AND e.position AND o.first_position BETWEEN $2::bigint >> 12 << 12 AND $3::bigint
   AND o.topic = $1::text AND o.stream_id = e.stream_id AND o.from_version IS NOT NULL
 ORDER BY o.first_position DESC LIMIT 1), 0) < e.position`
