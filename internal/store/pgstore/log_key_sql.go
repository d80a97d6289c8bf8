package pgstore

import (
	"github.com/daybook-go/daybook/internal/evolution/upcast"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pagesize"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// keySettingsSQL precedes the statements that read the events of one partition key. A generic plan assumes that the two position bounds are close, and would scan
// everything between them. With sorting disabled, it uses the index on stream and version instead.
const keySettingsSQL = `SELECT ` + pgsql.IndexOrderSQL + `, ` + pgsql.NoJITSQL

var (
	// keyStreamsSQL reads the streams with key $4 one by one. Positions increase with versions, so a binary search finds
	// the first version after position $1 without reading the earlier history. It scans up to $8 events per stream. If
	// a stream reaches that limit, the page ends at the last of those events.
	keyStreamsSQL = `
WITH keys AS MATERIALIZED (
  SELECT x.stream_id, x.version FROM (
    SELECT s.stream_id, s.version FROM {schema}.streams s WHERE s.stream_id = $4::text AND s.partition_key = ''
    UNION ALL
    SELECT s.stream_id, s.version FROM {schema}.streams s WHERE s.partition_key = $4::text AND s.partition_key <> '') x
   LIMIT 65),
found AS MATERIALIZED (
  SELECT k.stream_id, e.position, ` + upcast.SelectsSQL("$6::text[]") + ` AS selected, ` + pagesize.EventSize + ` AS size
    FROM keys k
   CROSS JOIN LATERAL (
     WITH RECURSIVE b(lo, hi) AS (
       SELECT 0::bigint, k.version + 1
       UNION ALL
       SELECT CASE WHEN x.beyond THEN y.lo ELSE y.mid END, CASE WHEN x.beyond THEN y.mid ELSE y.hi END
         FROM (SELECT b.lo, b.hi, (b.lo + b.hi) / 2 AS mid FROM b WHERE b.hi - b.lo > 1) y
        CROSS JOIN LATERAL (SELECT EXISTS (SELECT FROM {schema}.events v
                WHERE v.stream_id = k.stream_id AND v.version = y.mid AND v.position > $1::bigint /*bound v.position*/) AS beyond) x)
     SELECT min(b.hi) AS version FROM b) f
   CROSS JOIN LATERAL (
     SELECT v.position, v.type, v.headers, v.data FROM {schema}.events v
      WHERE v.stream_id = k.stream_id AND v.version >= f.version AND v.position > $1::bigint AND v.position <= $2::bigint
        AND v.partition = $5::bigint /*bound v.position*/
      ORDER BY v.version LIMIT $8::bigint) e
   WHERE (SELECT count(*) FROM keys) <= 64),
cut AS MATERIALIZED (
  SELECT coalesce(min(x.last), $2::bigint) AS upto
    FROM (SELECT max(f.position) AS last FROM found f GROUP BY f.stream_id HAVING count(*) >= $8::bigint) x),
m AS MATERIALIZED (` + pagesize.SQL("e.position", `
  SELECT f.position, f.size FROM found f, cut
   WHERE f.position <= cut.upto
     AND f.selected
     AND (cardinality($7::text[]) = 0 OR split_part(f.stream_id, '-', 1) = ANY ($7::text[]))
   ORDER BY f.position LIMIT $3`, "position", "e.size", "$9::bigint") + `)
SELECT cut.upto, (SELECT count(*) FROM keys), ` + eventlog.Columns + `
  FROM cut LEFT JOIN (m CROSS JOIN LATERAL (
    SELECT v.* FROM {schema}.events v
     WHERE v.position = m.position AND v.position > $1::bigint AND v.position <= $2::bigint /*bound v.position*/ LIMIT 1) e) ON true
 ORDER BY e.position`

	// keyScanSQL scans the log for a key that has too many streams.
	keyScanSQL = pagesize.SQL(eventlog.Columns, `
SELECT `+eventlog.Columns+`
  FROM {schema}.events e
 WHERE e.position > $1::bigint AND e.position <= $2::bigint AND e.partition = $5::bigint /*bound e.position*/
   AND (e.partition_key = $4::text OR e.partition_key = '' AND e.stream_id = $4::text)
   AND `+upcast.SelectsSQL("$6::text[]")+`
   AND (cardinality($7::text[]) = 0 OR split_part(e.stream_id, '-', 1) = ANY ($7::text[]))
 ORDER BY e.position LIMIT $3`, "position", pagesize.EventSize, "$8::bigint")
)
