package store

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/parking"
	"github.com/daybook-go/daybook/internal/worker/registry"
	"github.com/daybook-go/daybook/internal/worker/timers"
)

// RunAt names the run of a key that has reacted to a write: the one whose start event is the last at or before Position,
// or else the first run. Without a Position, it names the latest run.
type RunAt struct {
	Key      string
	Position int64
}

// Latest is a run as it is now. Its Row has only what is needed to decode and describe it.
type Latest struct {
	Row
	Revision int64
	EndedAt  time.Time
	Timers   map[string]time.Time // due times by name
	// HeldUp means that a dead letter keeps an event or a reply from the run, and Parked that it needs an operator.
	HeldUp, Parked bool
	// Slow is set if the run may have a problem that only package admin can derive. It is false for a run on time.
	Slow bool
	// Open is set if the run has ended, and still awaits the result of a command.
	Open bool
}

// ReadLatest reads runs in one statement, without a lock. The result lacks the keys that have no run.
func (s Store) ReadLatest(ctx context.Context, db pgsql.DB, runs ...RunAt) (map[RunAt]Latest, error) {
	var wanted columns
	for _, r := range runs {
		names := timers.Prefix(flow.KeyTimerPrefix(r.Key))
		wanted.add(r.Key, r.Position, names.First, names.End)
	}
	found := map[RunAt]Latest{}
	b := &pgx.Batch{} // one implicit transaction
	b.Queue(IndexPlans)
	b.Queue(s.sql(latestSQL), wanted.appendTo(s.Saga, TimerQueue(s.Saga), EventsConsumer(s.Saga), RepliesConsumer(s.Saga), ConsumerVersion,
		s.Now(), flow.StalledAfter, flow.OverdueAfter)...).Query(func(rows pgx.Rows) error {
		for rows.Next() {
			at, l, err := s.scanLatest(rows)
			if err != nil {
				return err
			}
			found[at] = l
		}
		return rows.Err()
	})
	return found, s.wrap("read an instance", pgsql.MarkOutage(db.SendBatch(ctx, b).Close()))
}

func (s Store) scanLatest(row pgx.Row) (at RunAt, l Latest, _ error) {
	h := &l.Header
	var endedAt pgtype.Timestamptz
	var timerNames []string
	var dueTimes []time.Time
	err := row.Scan(&at.Key, &at.Position, &l.Run, &l.Revision, &l.Began, &h.Version, &h.State, &h.Stuck.Reason, &h.Reopened, &h.StartedAt, &endedAt,
		&l.PausedAt, &l.Buffered, &l.Progress, &l.ContentType, &l.Data, &timerNames, &dueTimes, &l.HeldUp, &l.Parked, &l.Open, &l.Slow)
	l.Key = at.Key
	l.EndedAt = endedAt.Time
	l.Timers = map[string]time.Time{}
	h.Ref = flow.Ref{Saga: s.Saga, Key: l.Key, Run: l.Run}
	for n, stored := range timerNames {
		if ref, name, ok := flow.ParseTimer(s.Saga, stored); ok && ref == h.Ref {
			l.Timers[name] = dueTimes[n].UTC()
		}
	}
	return at, l, err
}

// latestSQL relates dead letters to the run by the same rules as package admin.
var latestSQL = `
SELECT w.key, w.position, s.run, s.revision, s.began, s.version, s.state, s.stuck, s.reopened, s.started_at, s.ended_at, s.paused_at, s.held,
       s.progress, s.content_type, s.data, t.names, t.due_times, l.held_up OR t.obstacles IS NOT NULL, l.parked,
       s.ended_at IS NOT NULL AND ` + flow.OpenAfterEndSQL + `,
       s.ended_at IS NULL AND (
         s.waits_since < n.at - $8::interval OR t.first_due < n.at - $7::interval OR t.failed
         OR (SELECT min(c.sent_at) FROM {schema}.saga_commands c
              WHERE c.saga = $1 AND c.key = w.key AND c.run = s.run AND c.state = 'sent' AND NOT c.closed) < n.at - $7::interval
         OR ` + registry.StateSQL("$3", "$5") + ` <> 'running'
         OR (SELECT m.leased FROM (` + registry.SummarySQL("$3", "$5") + `) m) = 0) IS TRUE
  FROM unnest($9::text[], $10::bigint[], $11::text[], $12::text[]) w(key, position, first_timer, end_timer),
       LATERAL ((SELECT * FROM {schema}.sagas s WHERE s.saga = $1 AND s.key = w.key AND w.position = 0 ORDER BY s.run DESC LIMIT 1)
                UNION ALL
                (SELECT * FROM {schema}.sagas s WHERE s.saga = $1 AND s.key = w.key AND s.began <= w.position ORDER BY s.began DESC, s.run DESC LIMIT 1)
                UNION ALL
                (SELECT * FROM {schema}.sagas s WHERE s.saga = $1 AND s.key = w.key ORDER BY s.run LIMIT 1) LIMIT 1) s,
       (SELECT coalesce($6::timestamptz, now()) AS at) n,
       LATERAL (SELECT array_agg(t.name) AS names, array_agg(t.due_at) AS due_times, min(t.due_at) AS first_due, bool_or(t.attempts > 0) AS failed,
               array_agg(t.error) FILTER (WHERE ` + timers.IsHeldSQL("t") + `) AS obstacles
          FROM {schema}.timers t WHERE t.queue = $2 AND t.name >= w.first_timer AND t.name < w.end_timer) t,
       LATERAL (SELECT count(*) > 0 AS held_up, count(*) FILTER (WHERE l.state = 'parked') > 0 AS parked FROM (` + parking.OpenSQL + `) l
         WHERE l.consumer IN ($3, $4) AND l.version = $5
           AND (l.causation_id = ANY (ARRAY(SELECT c.command::text FROM {schema}.saga_commands c WHERE c.saga = $1 AND c.key = w.key AND c.run = s.run))
                OR l.consumer = $3 AND l.sequence = ANY (t.obstacles COLLATE "C")
                OR s.ended_at IS NULL AND (l.sequence = w.key OR l.tenant <> '' AND l.sequence = '-' || w.key
                                           OR substr(l.stream_id, strpos(l.stream_id, '-') + 1) = w.key))) l`
