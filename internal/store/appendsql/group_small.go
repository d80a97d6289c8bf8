package appendsql

import (
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
)

// headSmallGroupSQL is headSmallSQL for a group, which skips a locked stream.
const headSmallGroupSQL = `
WITH h AS (` + updateSmallSQL + `
   WHERE stream_id = (SELECT s.stream_id FROM {schema}.streams s WHERE s.stream_id = $1 FOR NO KEY UPDATE SKIP LOCKED)
     AND version + 1 = ($2::bigint[])[1] AND NOT closed AND ` + followsSQL + `
  RETURNING partition, partition_key, coalesce($3::timestamptz, clock_timestamp()) AS at)`

// QueueSmallGroup is a faster [Statements.QueueGroup] for a group of one append, without tags and with the rows r. It
// covers a few events with equal metadata, for existing streams at exact versions. Otherwise it reports false, and queues
// nothing.
func (s *Statements) QueueSmallGroup(b *pgx.Batch, g *Group, r *Rows, at *time.Time) bool {
	if len(g.newStreams) > 0 || !slices.Equal(g.minVersions, g.maxVersions) {
		return false
	}
	if len(g.streams) > 1 || len(g.outcomes.keys) > 0 {
		return s.queueLone(b, g, r, at)
	}
	expected := eventstore.Version(g.minVersions[0])
	sql, args, ok := s.smallGroup.choose(r, at, expected)
	if !ok {
		return false
	}
	g.Results = []WriteResult{{Changed: true}} // unless the statement returns events
	b.Queue(groupSettingsSQL)
	b.Queue(sql, append(args, g.lastBefore[0], g.lastPositions[0])...).Query(g.scanEvents)
	return true
}

// scanEvents reads one row for each event of an accepted append.
func (g *Group) scanEvents(rows pgx.Rows) error {
	for i := 0; rows.Next(); i++ {
		write := g.eventWrites[i] - 1
		w := &g.Results[write]
		if err := rows.Scan(&w.Last, &w.Partition, &w.PartitionKey, &w.RecordedAt); err != nil {
			return err
		}
		w.Accepted = true
		w.Changed = false
		w.Version = eventstore.Version(g.minVersions[write] + int64(g.counts[write]))
		w.Positions = append(w.Positions, w.Last)
		w.RecordedAt = w.RecordedAt.UTC()
	}
	return rows.Err()
}
