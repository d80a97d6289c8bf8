package overview

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/ops/bulk"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
)

// A consumer's lag is counted over maxCounted rows, shared by its segments, and estimated beyond them.
const maxCounted, minCounted = 10_000, 1_000

// lagParts is the number of parts of the log that an estimate samples.
const lagParts = 32

// lagSample is a row of lagSQL: it has scanned the positions in (from, through].
type lagSample struct {
	scanned                int
	from, through, pending int64
	oldest                 time.Time
}

func (s *lagSample) targets() []any {
	return []any{&s.scanned, &s.from, &s.through, &s.pending, &s.oldest}
}

// extrapolate estimates the pending rows up to end, assuming that the rest of the log resembles the sample.
func (s lagSample) extrapolate(l Log, end int64) int64 {
	return int64(float64(s.pending) * float64(l.distance(s.from, end)) / float64(max(l.distance(s.from, s.through), 1)))
}

// readLag sets the lag of a segment. It counts rows, because positions have gaps and a consumer of a quiet topic does
// not advance its checkpoint. lowest is the lowest checkpoint of the consumer's segments.
func (r *reader) readLag(ctx context.Context, s *segmentRow, lowest int64, limit int) error {
	if s.Checkpoint >= r.Log.SafeHead {
		return nil
	}
	sql, args := eventLagSQL, []any{s.Checkpoint, r.Log.SafeHead, limit, s.name, s.version, s.first, s.last}
	held := s.kind == "dispatcher" && len(r.Tenants) > 0
	if held {
		sql = r.withoutPaused(commandLagSQL)
	} else if topic, ok := strings.CutPrefix(s.source, "topic "); ok || s.kind == "relay" {
		sql, args = outboxLagSQL, append(args, topic)
	}
	var next lagSample
	if err := r.row(ctx, sql, args, next.targets()...); err != nil {
		return err
	}
	s.Lag = Backlog{Count: next.pending, Age: r.age(next.oldest)}
	if held && next.scanned == limit {
		rest, err := r.estimateRest(ctx, sql, s, lowest, next.through, limit/lagParts)
		s.Lag.add(rest)
		return err
	}
	oldest := cmp.Or(next.oldest, s.oldest)
	if next.scanned < limit || next.through >= r.Log.SafeHead || oldest.IsZero() {
		return nil
	}
	n := next.extrapolate(r.Log, r.Log.SafeHead)
	if sql == eventLagSQL { // each sample of the outbox would scan a whole block
		rest, err := r.estimateRest(ctx, sql, s, lowest, next.through, limit/lagParts)
		if err != nil {
			return err
		}
		n = next.pending + rest.Count
	}
	s.Lag = Backlog{Count: max(n, 1), Age: r.age(oldest), Estimated: true}
	return nil
}

// estimateRest estimates a segment's lag after a position, from limit rows of each part of the log. A segment's share
// can differ between parts. All segments use the same parts, so that they do not claim the same events.
func (r *reader) estimateRest(ctx context.Context, sql string, s *segmentRow, lowest, after int64, limit int) (rest Backlog, err error) {
	b, size := &pgx.Batch{}, (r.Log.SafeHead-lowest)/lagParts+1
	for start := lowest; start < r.Log.SafeHead; start += size {
		end := min(start+size, r.Log.SafeHead)
		if end <= after {
			continue
		}
		b.Queue(pgsql.Expand(sql, r.Schema), max(start, after), end, limit, s.name, s.version, s.first, s.last).QueryRow(func(row pgx.Row) error {
			var part lagSample
			err := row.Scan(bulk.Into(part.targets()...)...)
			if part.scanned == limit {
				part.pending = part.extrapolate(r.Log, end)
			}
			rest.add(Backlog{part.pending, r.age(part.oldest), part.pending > 0})
			return err
		})
	}
	err = r.tx.SendBatch(ctx, b).Close()
	return rest, err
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

	// An outbox row can represent several events. It never crosses a block of 4,096 positions.
	outboxLagSQL = `
WITH w AS (
  SELECT last_position AS position, partition, recorded_at, least(` + messages + `, last_position - $1::bigint) AS n, $8::text IN ('', topic) AS selected
    FROM {schema}.outbox
   WHERE first_position >= ($1::bigint >> 12) << 12 AND last_position > $1::bigint AND first_position <= $2::bigint
   ORDER BY first_position LIMIT $3)` + lagSQL

	// A paused tenant's commands hold the dispatcher's checkpoint, so the commands after it may have finished.
	commandLagSQL = `
WITH w AS (
  SELECT first_position AS position, partition, recorded_at, 1 AS n,
         topic = 'commands' AND {served} AND (SELECT o.finished_at FROM {schema}.operations o WHERE o.id = m.id) IS NULL
           AND coalesce((SELECT c.state FROM {schema}.saga_commands c WHERE c.command = m.id), 'sent') = 'sent' AS selected
    FROM {schema}.outbox m WHERE first_position > $1::bigint AND first_position <= $2::bigint ORDER BY first_position LIMIT $3)` + lagSQL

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
