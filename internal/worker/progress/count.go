package progress

import (
	"cmp"
	"context"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/store/bulk"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// A consumer's lag is counted over maxCounted rows, shared by its segments, and estimated beyond them.
const maxCounted, minCounted = 10_000, 1_000

// logParts is the number of parts of the log that an estimate samples.
const logParts = 32

// Backlog is a number of waiting events or messages, with the time of the oldest.
type Backlog struct {
	Count  int64
	Oldest time.Time
	// Estimated reports that there were too many rows to count.
	Estimated bool
}

// Counter counts rows instead of positions, because positions have gaps and a consumer of a quiet topic does not advance
// its checkpoint. Its cost does not depend on the lag if DB has enable_sort and enable_bitmapscan off.
type Counter struct {
	DB     pgsql.DB
	Schema string
	Head   int64
	// Distance returns the number of positions in (from, to] that the log has not skipped.
	Distance func(from, to int64) int64
	// Unfinished, if set, is a condition on the columns id and tenant of a command m. Only the commands that meet it count
	// for the dispatcher. Set it if finished commands can pile up behind the checkpoint.
	Unfinished string
}

// sample is a row of countSQL: it has scanned the positions in (from, through].
type sample struct {
	Backlog
	scanned       int
	from, through int64
}

func (s *sample) targets() []any {
	return bulk.Into(&s.scanned, &s.from, &s.through, &s.Count, &s.Oldest)
}

// extrapolate estimates the waiting rows up to end, assuming that the rest of the log resembles the sample.
func (k Counter) extrapolate(s sample, end int64) int64 {
	return int64(float64(s.Count) * float64(k.Distance(s.from, end)) / float64(max(k.Distance(s.from, s.through), 1)))
}

// Count returns what waits for the segment s of c, which was read with the lag [Bounded]: the events of any type, or the
// messages of its topic.
func (k Counter) Count(ctx context.Context, c Consumer, s Segment) (Backlog, error) {
	if s.Checkpoint >= k.Head || c.Kind.IsForeign() {
		return Backlog{}, nil
	}
	limit := max(maxCounted/max(len(c.Segments), 1), minCounted)
	sql, args := countEventsSQL, []any{s.Checkpoint, k.Head, limit, c.Name, c.Version, s.FirstPartition, s.LastPartition}
	held := c.Kind == registry.Dispatcher && k.Unfinished != ""
	if held {
		sql = countCommandsSQL(k.Unfinished)
	} else if topic, ok := registry.TopicOf(c.Source); ok || c.Kind.Reads() == registry.FromOutbox {
		sql = countMessagesSQL
		args = append(args, topic)
	}
	var next sample
	if err := k.DB.QueryRow(ctx, pgsql.Expand(sql, k.Schema), args...).Scan(next.targets()...); err != nil || next.scanned < limit {
		return next.Backlog, err
	}
	if held {
		return k.estimate(ctx, sql, c, s, next)
	}
	oldest := cmp.Or(next.Oldest, s.Oldest)
	if next.through >= k.Head || oldest.IsZero() {
		return next.Backlog, nil
	}
	n := k.extrapolate(next, k.Head)
	if sql == countEventsSQL { // each sample of the outbox would scan a whole block
		all, err := k.estimate(ctx, sql, c, s, next)
		if err != nil {
			return all, err
		}
		n = all.Count
	}
	return Backlog{Count: max(n, 1), Oldest: oldest, Estimated: true}, nil
}

// estimate adds to a full sample what waits after it, from as many rows spread over the parts of the log. A segment's
// share can differ between parts. All segments use the same parts, so that they do not claim the same events.
func (k Counter) estimate(ctx context.Context, sql string, c Consumer, s Segment, first sample) (Backlog, error) {
	lowest := s.Checkpoint
	if len(c.Segments) > 1 {
		lowest = c.Slowest().Checkpoint
	}
	all := first.Backlog
	limit := first.scanned / logParts
	size := (k.Head-lowest)/logParts + 1
	b := &pgx.Batch{}
	for start := lowest; start < k.Head; start += size {
		end := min(start+size, k.Head)
		if end <= first.through {
			continue
		}
		b.Queue(pgsql.Expand(sql, k.Schema), max(start, first.through), end, limit, c.Name, c.Version, s.FirstPartition, s.LastPartition).QueryRow(func(row pgx.Row) error {
			var part sample
			err := row.Scan(part.targets()...)
			if part.scanned == limit {
				part.Count = k.extrapolate(part, end)
			}
			all = Backlog{all.Count + part.Count, backoff.Earliest(all.Oldest, part.Oldest), all.Estimated || part.Count > 0}
			return err
		})
	}
	err := k.DB.SendBatch(ctx, b).Close()
	return all, err
}

// countSQL summarizes the first rows after a checkpoint. A row stands for n events or messages.
func countSQL(rows string) string {
	return `
WITH w(position, partition, recorded_at, n, selected) AS (` + rows + `)
SELECT count(*), coalesce(min(position) - 1, 0), coalesce(max(position), 0),
       coalesce(sum(n) FILTER (WHERE pending), 0)::bigint, min(recorded_at) FILTER (WHERE pending)
  FROM (SELECT w.*, w.selected AND w.partition BETWEEN $6 AND $7 AND w.position > coalesce(k.applied, 0) AS pending
          FROM w LEFT JOIN (` + registry.AheadSQL("$4", "$5") + `) k ON k.partition = w.partition) x`
}

var (
	countEventsSQL = countSQL(eventlog.NextSQL("e.position, e.partition, e.recorded_at, 1, true", "$1::bigint", "$2::bigint", "$3"))

	countMessagesSQL = countSQL(`
SELECT last_position, partition, recorded_at, least(` + eventlog.MessageCountSQL + `, last_position - $1::bigint), $8::text IN ('', topic)
  FROM ` + eventlog.MessagesSQL("o.*", "$1::bigint", "$2::bigint") + ` o ORDER BY first_position LIMIT $3`)
)

func countCommandsSQL(unfinished string) string {
	return countSQL(`
SELECT first_position, partition, recorded_at, 1, topic = 'commands' AND ` + unfinished + `
  FROM ` + eventlog.MessagesSQL("o.*", "$1::bigint", "$2::bigint") + ` m WHERE first_position > $1::bigint ORDER BY first_position LIMIT $3`)
}

// SampleOutbox counts the commands, or the messages for a broker, at both ends of the outbox. It leaves out those that
// the named relay has passed. It serves where no running consumer has a checkpoint to count from.
func (k Counter) SampleOutbox(ctx context.Context, commands bool, relay string) (b Backlog, err error) {
	var scanned int
	err = k.DB.QueryRow(ctx, pgsql.Expand(sampleOutboxSQL, k.Schema), minCounted, commands, relay).Scan(bulk.Into(&scanned, &b.Count, &b.Oldest)...)
	b.Estimated = b.Count > 0 && scanned == 2*minCounted
	return b, err
}

var sampleOutboxSQL = `
WITH w AS NOT MATERIALIZED (
  SELECT first_position, topic, recorded_at, ` + eventlog.MessageCountSQL + ` AS n,
         (topic = 'commands') = $2 AND NOT ` + registry.IsRepliesSQL("topic") + ` AND NOT EXISTS (
           SELECT FROM {schema}.segments g WHERE g.consumer = $3 AND o.partition BETWEEN g.first_partition AND g.last_partition AND g.floor >= o.last_position) AS selected
    FROM ` + eventlog.MessagesSQL("o.*", "(SELECT coalesce(min(floor), 0) FROM {schema}.segments WHERE consumer = $3)", "") + ` o)
SELECT count(*), coalesce(sum(n) FILTER (WHERE selected), 0)::bigint, min(recorded_at) FILTER (WHERE selected)
  FROM ((SELECT * FROM w ORDER BY first_position LIMIT $1) UNION (SELECT * FROM w ORDER BY first_position DESC LIMIT $1)) x`
