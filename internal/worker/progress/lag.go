package progress

import (
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// Lag says how [Segment.Oldest] and [Segment.Newest] are read. The ways differ in their cost and in the grants they need.
type Lag int

// The ways to read lag. All but Bounded also see the commits beyond the safe head.
const (
	// NoLag reads neither.
	NoLag Lag = iota
	// Bounded reads Oldest for each segment of any kind, at a cost that does not depend on the lag. For a consumer of a
	// topic it scans at most 1,000 outbox rows. If the relay has sent a later message of the topic, Oldest is the time
	// of the last of those rows. Turn enable_sort off, or the planner may sort the whole outbox to find its first row.
	Bounded
	// Unsent reads Oldest for each segment of the relay.
	Unsent
	// Exact reads both for the slowest segment of a consumer of the log or of a topic.
	Exact
	// Positions is like Exact for a role that may read only the positions of events. It reads only Newest, and nothing
	// for a consumer of a topic.
	Positions
)

// columns returns Oldest and Newest for the row c of consumers and the row g of segments.
func (l Lag) columns(upTo string) string {
	const slowest = "row_number() OVER (PARTITION BY c.consumer, c.version ORDER BY g.floor, g.segment) = 1"
	topic := registry.ReadsTopicSQL("c.source")
	oldest, newest := "NULL::timestamptz", "NULL::bigint"
	switch l {
	case Bounded:
		oldest = `CASE WHEN g.floor < ` + upTo + ` AND NOT ` + registry.KindSQL("c.kind", registry.Kind.IsForeign) + ` THEN
         CASE WHEN c.kind = '` + string(registry.Relay) + `' THEN ` + oldestUnsentSQL(upTo) + ` WHEN ` + topic + ` THEN ` + oldestOfTopicSQL(upTo) + `
              ELSE ` + eventlog.NextTimeSQL("g.floor", upTo) + ` END END`
	case Unsent:
		oldest = oldestUnsentSQL("")
	case Exact:
		messages := ` FROM ` + eventlog.MessagesSQL("o.*", "g.floor", "") + ` m WHERE m.topic = ` + topicSQL + ` ORDER BY m.first_position`
		oldest = `CASE WHEN ` + slowest + ` THEN
         CASE WHEN ` + topic + ` THEN (SELECT m.recorded_at` + messages + ` LIMIT 1) ELSE ` + eventlog.NextTimeSQL("g.floor", "") + ` END END`
		newest = `CASE WHEN ` + slowest + ` THEN
         CASE WHEN ` + topic + ` THEN (SELECT m.last_position` + messages + ` DESC LIMIT 1) ELSE ` + eventlog.EndAfterSQL("g.floor") + ` END END`
	case Positions:
		newest = `CASE WHEN ` + slowest + ` AND NOT ` + topic + ` THEN ` + eventlog.EndAfterSQL("g.floor") + ` END`
	}
	return oldest + ", coalesce(" + newest + ", g.floor, 0)"
}

var topicSQL = registry.TopicOfSQL("c.source")

// oldestUnsentSQL reads the first unsent message of each partition of segment g by index. BETWEEN keeps the planner off
// the primary key, which it would scan in full for each empty partition.
func oldestUnsentSQL(upTo string) string {
	return `(SELECT min(x.recorded_at) FROM generate_series(g.first_partition, g.last_partition) AS p(n), LATERAL (
  SELECT m.recorded_at FROM ` + eventlog.MessagesSQL("o.recorded_at, o.partition, o.first_position", "g.floor", upTo) + ` m
   WHERE m.partition BETWEEN p.n AND p.n ORDER BY m.partition, m.first_position LIMIT 1) x)`
}

func oldestOfTopicSQL(upTo string) string {
	return `(
SELECT coalesce(min(x.recorded_at) FILTER (WHERE x.topic = ` + topicSQL + `),
                CASE WHEN count(*) = 1000 AND EXISTS (SELECT FROM {schema}.outbox_tails t
                      WHERE t.consumer = 'outbox-relay' AND t.topic = ` + topicSQL + ` AND t.position > g.floor) THEN max(x.recorded_at) END)
  FROM (SELECT * FROM ` + eventlog.MessagesSQL("o.recorded_at, o.topic, o.first_position", "g.floor", upTo) + ` m ORDER BY m.first_position LIMIT 1000) x)`
}
