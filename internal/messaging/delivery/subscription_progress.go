package delivery

import (
	"context"
	"slices"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/store/bulk"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/demand"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

const (
	// progressDelay gives the relay time to commit after the log has moved.
	progressDelay = 5 * time.Millisecond
	// progressEvery and progressBackoff are the shortest and longest intervals between two reads of the relay's progress.
	progressEvery, progressBackoff = 20 * time.Millisecond, time.Second
)

// relayProgress is the relays' committed progress on one topic, by partition. It is immutable.
type relayProgress []partitionProgress

// partitionProgress is how far one partition is published. tail is its last message, and it has no later message up to
// the position through.
type partitionProgress struct{ tail, through eventstore.Position }

// checkpoint is the position up to which all partitions are published.
func (r relayProgress) checkpoint() eventstore.Position {
	if len(r) == 0 {
		return eventstore.Position{}
	}
	return slices.MinFunc(r, func(a, b partitionProgress) int { return a.through.Compare(b.through) }).through
}

// relayProgress returns the progress that was read last, or nil. The caller must hold a reader from attach.
func (s *Subscription) relayProgress() relayProgress {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.receiver.relay
}

// watchRelay reads the relay's progress whenever the log is ahead of it, until ctx ends. This lets idle partitions
// advance without a head message for each of them. Failures are retried but not reported, because each feed polls the
// store after SubscriptionConfig.Silence and reports database errors itself.
func (r *receiver) watchRelay(ctx context.Context) {
	var (
		known            relayProgress
		head             eventstore.Position
		readAt, advanced time.Time
	)
	asker := demand.Asker{Schema: r.sub.rows.Schema(), Epoch: r.sub.rows.Epoch()}
	for ctx.Err() == nil {
		if published := known.checkpoint(); !published.Before(head) {
			r.sub.rest(ctx, readAt)
			head, advanced = r.sub.nextHead(ctx, published), time.Now()
			continue
		}
		r.sub.askRelay(ctx, &asker, head)
		idle := min(time.Since(advanced)/2, progressBackoff)
		if !backoff.Sleep(ctx, max(progressDelay, progressEvery-time.Since(readAt), idle)) {
			return
		}
		readAt = time.Now()
		if progress := r.sub.readRelayProgress(ctx, &asker); progress != nil && !slices.Equal(progress, known) {
			known, advanced = progress, time.Now()
			r.sub.mu.Lock()
			r.relay = progress
			r.sub.mu.Unlock()
			r.buffer.tryPut(item{wakeUp: true}) // if the buffer is full, no feed is waiting
		}
	}
}

// nextHead waits until the log may have moved, and returns a position that the log has reached. If a query fails, it
// backs off and returns the position that it was given.
func (s *Subscription) nextHead(ctx context.Context, after eventstore.Position) eventstore.Position {
	if s.rows.Wait(ctx, after) == nil {
		// Wait blocks again only after a call of ReadPage; SafeHead does not have that effect. The query names a
		// partition that does not exist, so it reads no payload.
		q := protocol.OutboxQuery{Partition: s.rows.Partitions(), After: after, Limit: 1}
		if page, err := s.rows.ReadPage(ctx, q); err == nil {
			return page.Through
		}
	}
	backoff.Sleep(ctx, progressBackoff)
	return after
}

// readRelayProgress reads the relay's progress from the database. It returns nil if the query fails, or if no relay has
// run in this epoch. asker gets the pool once it has answered.
func (s *Subscription) readRelayProgress(ctx context.Context, asker *demand.Asker) relayProgress {
	s.mu.Lock()
	db := s.pool
	s.mu.Unlock()
	rows, _ := db.Query(ctx, pgsql.Expand(relayProgressSQL, s.rows.Schema()), relayName, relayVersion, s.cfg.Topic, s.rows.Epoch().String())
	progress, err := bulk.Collect(rows, func(p *partitionProgress) []any { return []any{&p.tail, &p.through} })
	if err != nil {
		return nil
	}
	asker.DB = db
	if len(progress) != s.rows.Partitions() {
		return nil
	}
	return progress
}

// relayProgressSQL selects the last published position and the relay's checkpoint for each partition. The two are
// consistent, because a relay commits them in one transaction.
var relayProgressSQL = `
SELECT coalesce(t.position, 0), g.floor
  FROM (` + registry.SegmentCheckpointsSQL("$1::text", "$2::int") + `) g
  LEFT JOIN {schema}.outbox_tails t ON t.consumer = $1::text AND t.version = $2::int AND t.topic = $3::text AND t.partition = g.partition
 WHERE (SELECT s.epoch::text FROM {schema}.store s WHERE s.singleton) = $4::text
 ORDER BY g.partition`

// idleMarkDelay is the longest time for which a feed delays reporting that an idle partition is ahead of the slowest
// one.
const idleMarkDelay = 100 * time.Millisecond

// markTracker decides which progress a feed reports for each partition. A consumer stores one checkpoint for all
// partitions, plus a row for each partition that is ahead of it. To save those rows, an idle partition is reported only
// as far as the slowest partition. After idleMarkDelay its true position is reported, so that one stalled partition
// does not delay reads that wait for the others.
type markTracker struct {
	reported []eventstore.Position // by partition
	active   []bool                // partitions that received a message since the last batch

	withheld eventstore.Position // the highest unreported position when deadline was set
	deadline time.Time           // zero if everything is reported
}

func newMarkTracker(applied []eventstore.Position) markTracker {
	return markTracker{reported: slices.Clone(applied), active: make([]bool, len(applied))}
}

func (m *markTracker) overdue(now time.Time) bool {
	return !m.deadline.IsZero() && !now.Before(m.deadline)
}

// next returns the marks of the next batch, given how far each partition was read.
func (m *markTracker) next(read []eventstore.Position, now time.Time) (marks []eventstore.Mark) {
	slowest := slices.MinFunc(read, eventstore.Position.Compare)
	if !slowest.Before(m.withheld) {
		m.deadline = time.Time{}
	}
	all := m.overdue(now)
	var withheld eventstore.Position
	for p, at := range read {
		to := slowest
		if all || m.active[p] {
			to, m.active[p] = at, false
		}
		if to.After(m.reported[p]) {
			m.reported[p] = to
			marks = append(marks, eventstore.Mark{Partition: p, Position: to})
		}
		if at.After(m.reported[p]) && at.After(withheld) {
			withheld = at
		}
	}
	if withheld.IsZero() {
		m.deadline = time.Time{}
	} else if m.deadline.IsZero() {
		m.withheld, m.deadline = withheld, now.Add(idleMarkDelay)
	}
	return marks
}
