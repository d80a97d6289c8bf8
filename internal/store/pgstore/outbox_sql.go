package pgstore

import (
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pagesize"
)

// The statements that read a page of the outbox.
const (
	outboxColumns = `o.first_position, o.last_position, o.from_version, o.to_version, o.id, o.partition, o.schema_version, o.flags, o.topic, o.key,
         o.stream_id, o.type, o.content_type, o.tenant, o.correlation_id, o.causation_id, o.actor, o.headers, o.data, o.recorded_at`

	// The page query combines two sets of rows: those that span position $1, which begin at $5 or later (see openRows),
	// and the first $3+1 rows that begin after $1, with ties. If there are that many, the page ends at the first
	// position of the last row, so that no unread row can contribute to it. A row may cover many events, so cut also
	// ends the page where whole rows hold $3 messages. Later rows are not joined to events.
	//
	// Both bounds are parameters, so that a custom plan excludes the other table partitions. The preceding statement
	// stores the safe head in a setting.
	beforeFirstFilter = `
WITH bound AS MATERIALIZED (
  SELECT least($2::bigint, coalesce(nullif(current_setting('daybook.safe', true), ''), '0')::bigint) AS upto),
beyond AS MATERIALIZED (
  SELECT ` + outboxColumns + ` FROM {schema}.outbox o
   WHERE o.first_position > $1::bigint AND o.first_position <= $2::bigint AND o.first_position <= (SELECT b.upto FROM bound b) /*bound o.first_position*/`
	betweenFilters = `
   ORDER BY o.first_position FETCH FIRST ($3::bigint + 1) ROWS WITH TIES),
cut AS MATERIALIZED (
  SELECT least(
    CASE WHEN (SELECT count(*) FROM beyond) > $3::bigint THEN (SELECT max(y.first_position) FROM beyond y) ELSE b.upto END,
    (SELECT min(f.last_position)
       FROM (SELECT y.last_position, sum(coalesce(y.to_version - y.from_version, 0) + 1) OVER (ORDER BY y.last_position) AS messages
               FROM beyond y) f WHERE f.messages >= $3::bigint)) AS upto FROM bound b),
w AS MATERIALIZED (
  SELECT y.* FROM beyond y WHERE y.first_position <= (SELECT c.upto FROM cut c)
  UNION ALL
  (SELECT ` + outboxColumns + ` FROM {schema}.outbox o
   WHERE o.first_position >= $5::bigint AND o.first_position <= $1::bigint AND o.last_position > $1::bigint /*bound o.first_position*/`
	afterSecondFilter = `
   ORDER BY o.first_position)),
m AS MATERIALIZED (
  SELECT z.* FROM (
    SELECT w.topic, ` + eventlog.Columns + `
      FROM cut, w CROSS JOIN LATERAL (
        SELECT v.* FROM {schema}.events v
         WHERE v.stream_id = w.stream_id AND v.version BETWEEN w.from_version AND w.to_version
           AND v.position BETWEEN w.first_position AND w.last_position AND v.position > $1::bigint AND v.position <= $2::bigint /*bound v.position*/
         ORDER BY v.version LIMIT w.to_version - w.from_version + 1) e
     WHERE w.stream_id IS NOT NULL AND e.position <= cut.upto
    UNION ALL
    SELECT w.topic, w.first_position, 0, w.recorded_at, w.id, w.partition, w.schema_version, w.flags, '', w.key, w.type,
           w.content_type, w.tenant, w.correlation_id, w.causation_id, w.actor, w.headers, w.data
      FROM cut, w WHERE w.data IS NOT NULL AND w.first_position > $1::bigint AND w.first_position <= cut.upto) z
   ORDER BY z.position FETCH FIRST ($3::bigint) ROWS WITH TIES)
SELECT cut.upto, least(cut.upto + 1, (SELECT min(w.first_position) FROM w WHERE w.last_position >
         (SELECT CASE WHEN count(*) >= $3::bigint THEN max(m.position) ELSE (SELECT c.upto FROM cut c) END FROM m))),
       e.topic, ` + eventlog.Columns + `
  FROM cut LEFT JOIN (
    SELECT e.*, sum(` + pagesize.EventSize + `) OVER (ORDER BY e.position GROUPS BETWEEN UNBOUNDED PRECEDING AND 1 PRECEDING) AS bytes_before
      FROM m e) e ON coalesce(e.bytes_before, 0) < $4::bigint
 ORDER BY e.position, e.topic`

	// outboxAllSQL reads every topic and partition. The other statements add the conditions that their names give.
	outboxAllSQL            = beforeFirstFilter + betweenFilters + afterSecondFilter
	outboxPartitionSQL      = beforeFirstFilter + ` AND o.partition = $6::bigint` + betweenFilters + ` AND o.partition = $6::bigint` + afterSecondFilter
	outboxTopicSQL          = beforeFirstFilter + ` AND o.topic = $6::text` + betweenFilters + ` AND o.topic = $6::text` + afterSecondFilter
	outboxPartitionTopicSQL = beforeFirstFilter + ` AND o.partition = $6::bigint AND o.topic = $7::text` +
		betweenFilters + ` AND o.partition = $6::bigint AND o.topic = $7::text` + afterSecondFilter

	// outboxRangeSQL selects a range of partitions. It filters a scan in position order. The "+ 0" disables the index on partition, with
	// which the planner would fetch and sort the whole backlog for each page.
	outboxRangeSQL   = beforeFirstFilter + inPartitionRange + betweenFilters + inPartitionRange + afterSecondFilter
	inPartitionRange = ` AND o.partition + 0 BETWEEN $6::bigint AND $7::bigint AND ($8::text = '' OR o.topic = $8::text)`

	outboxKeySQL = beforeFirstFilter + ` AND o.partition = $6::bigint AND o.topic = $7::text AND o.key = $8::text` +
		betweenFilters + ` AND o.partition = $6::bigint AND o.topic = $7::text AND o.key = $8::text` + afterSecondFilter
)
