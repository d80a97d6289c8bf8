package overview

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"
)

// A consumer's lag is counted over maxCounted rows, shared by its segments, and extrapolated beyond them.
const maxCounted, minCounted = 10_000, 1_000

// readLag counts rows because positions have gaps, and a consumer of a quiet topic has no reason to pass them.
func (r *reader) readLag(ctx context.Context, s *segmentRow, limit int) error {
	if s.Checkpoint >= r.Log.SafeHead {
		return nil
	}
	sql, args := eventLagSQL, []any{s.Checkpoint, r.Log.SafeHead, limit, s.name, s.version, s.first, s.last}
	if topic, ok := strings.CutPrefix(s.source, "topic "); ok || s.kind == "relay" {
		sql, args = outboxLagSQL, append(args, topic)
	}
	var (
		scanned       int
		from, through int64
		oldest        time.Time
	)
	if err := r.row(ctx, sql, args, &scanned, &from, &through, &s.Lag.Count, &oldest); err != nil {
		return err
	}
	if scanned == limit && through < r.Log.SafeHead {
		if oldest = cmp.Or(oldest, s.oldest); !oldest.IsZero() {
			scale := float64(r.Log.distance(from, r.Log.SafeHead)) / float64(max(r.Log.distance(from, through), 1))
			s.Lag.Count, s.Lag.Estimated = max(int64(float64(s.Lag.Count)*scale), 1), true
		}
	}
	s.Lag.Age = r.age(oldest)
	return nil
}

const (
	lagSQL = `
SELECT count(*), coalesce(min(position) - 1, 0), coalesce(max(position), 0),
       coalesce(sum(n) FILTER (WHERE pending), 0)::bigint, min(recorded_at) FILTER (WHERE pending)
  FROM (SELECT w.*, w.selected AND w.partition BETWEEN $6 AND $7 AND w.position > coalesce(k.applied, 0) AS pending
          FROM w LEFT JOIN {schema}.checkpoints k ON k.consumer = $4 AND k.version = $5 AND k.topic = '' AND k.partition = w.partition) x`

	eventLagSQL = `
WITH w AS (
  SELECT position, partition, recorded_at, 1 AS n, true AS selected FROM {schema}.events
   WHERE position > $1::bigint AND position <= $2::bigint ORDER BY position LIMIT $3)` + lagSQL

	// An outbox row can stand for several events. It never crosses a block of 4,096 positions.
	outboxLagSQL = `
WITH w AS (
  SELECT last_position AS position, partition, recorded_at, least(` + messages + `, last_position - $1::bigint) AS n, $8::text IN ('', topic) AS selected
    FROM {schema}.outbox
   WHERE first_position >= ($1::bigint >> 12) << 12 AND last_position > $1::bigint AND first_position <= $2::bigint
   ORDER BY first_position LIMIT $3)` + lagSQL

	messages = `coalesce(to_version - from_version + 1, 1)`
)

// readUnconsumed looks for messages that wait for a relay or dispatcher that has never run, and so has no row.
func (r *reader) readUnconsumed(ctx context.Context) (err error) {
	if r.noRelay {
		r.Outbox, err = r.sampleOutbox(ctx, false, "")
	}
	if err != nil || slices.ContainsFunc(r.Consumers, func(c Consumer) bool { return c.Kind == "dispatcher" }) {
		return err
	}
	lag, err := r.sampleOutbox(ctx, true, "")
	if lag.Count > 0 {
		r.Consumers = append(r.Consumers, Consumer{
			Name: "commands", Version: 1, Kind: "dispatcher", State: NoWorker, NoWorkerFor: lag.Age, Lag: lag, Owners: []string{}, Segments: []Segment{{Lag: lag}},
		})
		slices.SortStableFunc(r.Consumers, func(a, b Consumer) int { return cmp.Compare(a.Name, b.Name) })
	}
	return err
}

// sampleOutbox counts the commands, or the messages for a broker, at both ends of the outbox. It leaves out those that
// the named relay has passed.
func (r *reader) sampleOutbox(ctx context.Context, commands bool, relay string) (b Backlog, err error) {
	var oldest time.Time
	var scanned int
	err = r.row(ctx, sampleSQL, []any{minCounted, commands, relay}, &scanned, &b.Count, &oldest)
	b.Age, b.Estimated = r.age(oldest), b.Count > 0 && scanned == 2*minCounted
	return b, err
}

const sampleSQL = `
WITH o AS NOT MATERIALIZED (
  SELECT first_position, topic, recorded_at, ` + messages + ` AS n, (topic = 'commands') = $2 AND topic NOT LIKE 'saga-%-replies' AND NOT EXISTS (
           SELECT FROM {schema}.segments g WHERE g.consumer = $3 AND m.partition BETWEEN g.first_partition AND g.last_partition AND g.floor >= m.last_position) AS selected
    FROM {schema}.outbox m WHERE first_position >= (SELECT (coalesce(min(floor), 0) >> 12) << 12 FROM {schema}.segments WHERE consumer = $3))
SELECT count(*), coalesce(sum(n) FILTER (WHERE selected), 0)::bigint, min(recorded_at) FILTER (WHERE selected)
  FROM ((SELECT * FROM o ORDER BY first_position LIMIT $1) UNION (SELECT * FROM o ORDER BY first_position DESC LIMIT $1)) x`
