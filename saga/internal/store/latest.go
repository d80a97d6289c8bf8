package store

import (
	"context"
	"errors"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/daybook-go/daybook/internal/base/sentinel"
	"github.com/daybook-go/daybook/internal/flow"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/worker/parking"
	"github.com/daybook-go/daybook/internal/worker/registry"
	"github.com/daybook-go/daybook/internal/worker/timers"
)

// Latest is the latest run of a key. Its Row has only what is needed to decode and describe it.
type Latest struct {
	Row
	EndedAt time.Time
	Timers  map[string]time.Time // due times by name
	// HeldUp means that a dead letter keeps an event or a reply from the run, and Parked that it needs an operator.
	HeldUp, Parked bool
	// Slow is set if the run may have a problem that only package admin can derive. It is false for a run on time.
	Slow bool
}

// ReadLatest reads the latest run of a key in one statement, without a lock. It returns sentinel.ErrNoInstance if the key
// has none.
func (s Store) ReadLatest(ctx context.Context, db pgsql.DB, key string) (Latest, error) {
	l := Latest{Timers: map[string]time.Time{}}
	h := &l.Header
	var endedAt pgtype.Timestamptz
	var timerNames []string
	var dueTimes []time.Time
	names := timers.Prefix(flow.KeyTimerPrefix(key))
	b := &pgx.Batch{} // one implicit transaction
	b.Queue(IndexPlans)
	b.Queue(s.sql(latestSQL), s.Saga, key, TimerQueue(s.Saga), names.First, names.End,
		EventsConsumer(s.Saga), RepliesConsumer(s.Saga), ConsumerVersion, s.Now(), flow.StalledAfter, flow.OverdueAfter).QueryRow(scan(
		&l.Run, &h.Version, &h.State, &h.Stuck.Reason, &h.Reopened, &h.StartedAt, &endedAt, &l.PausedAt, &l.Buffered,
		&l.Progress, &l.ContentType, &l.Data, &timerNames, &dueTimes, &l.HeldUp, &l.Parked, &l.Slow))
	err := db.SendBatch(ctx, b).Close()
	if errors.Is(err, pgx.ErrNoRows) {
		return l, sentinel.ErrNoInstance
	}
	if err != nil {
		return l, s.wrap("read an instance", pgsql.MarkOutage(err))
	}
	l.Key = key
	l.EndedAt = endedAt.Time
	h.Ref = flow.Ref{Saga: s.Saga, Key: key, Run: l.Run}
	for n, stored := range timerNames {
		if ref, name, ok := flow.ParseTimer(s.Saga, stored); ok && ref == h.Ref {
			l.Timers[name] = dueTimes[n].UTC()
		}
	}
	return l, nil
}

// latestSQL relates dead letters to the run by the same rules as package admin.
var latestSQL = `
SELECT s.run, s.version, s.state, s.stuck, s.reopened, s.started_at, s.ended_at, s.paused_at, s.held,
       s.progress, s.content_type, s.data, t.names, t.due_times, l.held_up OR t.obstacles IS NOT NULL, l.parked,
       s.ended_at IS NULL AND (
         s.waits_since < n.at - $11::interval OR t.first_due < n.at - $10::interval OR t.failed
         OR (SELECT min(c.sent_at) FROM {schema}.saga_commands c
              WHERE c.saga = $1 AND c.key = $2 AND c.run = s.run AND c.state = 'sent' AND NOT c.closed) < n.at - $10::interval
         OR ` + registry.StateSQL("$6", "$8") + ` <> 'running'
         OR (SELECT m.leased FROM (` + registry.SummarySQL("$6", "$8") + `) m) = 0) IS TRUE
  FROM (SELECT * FROM {schema}.sagas s WHERE s.saga = $1 AND s.key = $2 ORDER BY s.run DESC LIMIT 1) s,
       (SELECT coalesce($9::timestamptz, now()) AS at) n,
       (SELECT array_agg(t.name) AS names, array_agg(t.due_at) AS due_times, min(t.due_at) AS first_due, bool_or(t.attempts > 0) AS failed,
               array_agg(t.error) FILTER (WHERE ` + timers.IsHeldSQL("t") + `) AS obstacles
          FROM {schema}.timers t WHERE t.queue = $3 AND t.name >= $4 AND t.name < $5) t,
       LATERAL (SELECT count(*) > 0 AS held_up, count(*) FILTER (WHERE l.state = 'parked') > 0 AS parked FROM (` + parking.OpenSQL + `) l
         WHERE l.consumer IN ($6, $7) AND l.version = $8
           AND (l.causation_id = ANY (ARRAY(SELECT c.command::text FROM {schema}.saga_commands c WHERE c.saga = $1 AND c.key = $2 AND c.run = s.run))
                OR l.consumer = $6 AND l.sequence = ANY (t.obstacles COLLATE "C")
                OR s.ended_at IS NULL AND (l.sequence = $2 OR l.tenant <> '' AND l.sequence = '-' || $2
                                           OR substr(l.stream_id, strpos(l.stream_id, '-') + 1) = $2))) l`
