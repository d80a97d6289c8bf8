package appendsql

import (
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
)

// headSmallGroupSQL is headSmallSQL with the rules of a group: it skips a locked stream, and checks and stores the
// stream's last event. before and after name the parameters with the IDs of that event.
func headSmallGroupSQL(before, after string) string {
	return `
WITH h AS (
  UPDATE {schema}.streams SET version = ($2::bigint[])[cardinality($2::bigint[])], last_event = ` + after + `::uuid
   WHERE stream_id = (SELECT s.stream_id FROM {schema}.streams s WHERE s.stream_id = $1 FOR NO KEY UPDATE SKIP LOCKED)
     AND version + 1 = ($2::bigint[])[1] AND NOT closed AND (` + before + `::uuid IS NULL OR last_event = ` + before + `::uuid)
  RETURNING partition, partition_key, coalesce($3::timestamptz, clock_timestamp()) AS at)`
}

// QueueSmallGroup is a faster [Statements.QueueGroup] for a group of one append, without tags and with the rows r. It
// reports false and queues nothing if the append has a key, or if [Statements.Small] does not cover it.
func (s *Statements) QueueSmallGroup(b *pgx.Batch, g *Group, r *Rows, at *time.Time) bool {
	if len(g.streams) != 1 || len(g.outcomes.keys) > 0 || g.minVersions[0] != g.maxVersions[0] {
		return false
	}
	expected := eventstore.Version(g.minVersions[0])
	sql, args, ok := s.smallGroup.choose(r, at, expected)
	if !ok {
		return false
	}
	b.Queue(groupSettingsSQL)
	b.Queue(sql, append(args, g.lastBefore[0], g.lastAfter[0])...).Query(func(rows pgx.Rows) error {
		g.Results = make([]WriteResult, 1)
		w := &g.Results[0]
		_, err := pgx.ForEachRow(rows, []any{&w.Last, &w.Partition, &w.PartitionKey, &w.RecordedAt}, func() error {
			w.Accepted = true
			w.Version = expected + eventstore.Version(g.counts[0])
			w.Positions = append(w.Positions, w.Last)
			w.RecordedAt = w.RecordedAt.UTC()
			return nil
		})
		w.Changed = !w.Accepted
		return err
	})
	return true
}
