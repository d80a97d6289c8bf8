package store

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/timers"
)

// MaxStuck is the highest count of stuck instances that [Store.Poll] reports.
const MaxStuck = 1000

// Status is the result of a poll.
type Status struct {
	Buffered     []ID // instances that have buffered inputs and are not paused
	Foreign      bool // an instance of another version has buffered inputs, and is neither stuck nor paused
	PlanDue      bool
	Unblocked    []string   // the stored names of held timers that need not wait any longer
	OverdueSince *time.Time // when the oldest overdue, unclaimed timer became available
	Stuck        int
	StuckSince   *time.Time
}

// Poll reads the saga's status. Status.Buffered lists up to limit instances of the given versions.
func (s Store) Poll(ctx context.Context, db pgsql.DB, versions []int, limit int, overdueAfter time.Duration) (st Status, err error) {
	var hasHeld bool
	b := &pgx.Batch{} // one implicit transaction
	b.Queue(PollPlans)
	b.Queue(s.sql(pollSQL), s.Saga, s.Now(), versions, limit, TimerQueue(s.Saga), overdueAfter, MaxStuck).
		QueryRow(scan(&st.Buffered, &st.Foreign, &st.PlanDue, &hasHeld, &st.OverdueSince, &st.Stuck, &st.StuckSince))
	err = db.SendBatch(ctx, b).Close()
	if err == nil && hasHeld {
		st.Unblocked, err = s.unblockedTimers(ctx, db, limit)
	}
	return st, s.wrap("read the status", err)
}

// pollSQL keeps its plan, because planning takes ten times as long as running. The plan may date from empty tables, so
// each subquery asks for an order that only its index has. BETWEEN keeps the saga a part of that order.
var pollSQL = `
SELECT (SELECT json_agg(h) FROM (
          SELECT s.key, s.run FROM {schema}.sagas s
           WHERE s.saga = $1 AND s.held > 0 AND s.paused_at IS NULL AND s.version = ANY ($3::int[]) ORDER BY s.held LIMIT $4) h),
       (SELECT s.held FROM {schema}.sagas s
         WHERE s.saga = $1 AND s.held > 0 AND s.paused_at IS NULL AND s.stuck = '' AND s.version <> ALL ($3::int[]) ORDER BY s.held LIMIT 1) IS NOT NULL,
       (SELECT true FROM {schema}.saga_plans p WHERE p.saga BETWEEN $1 AND $1 AND p.state = 'running' AND p.next_at <= clock_timestamp()
         ORDER BY p.saga, p.created_at LIMIT 1) IS NOT NULL,
       (SELECT true FROM (` + timers.HeldSQL("$5", "(SELECT coalesce($2::timestamptz, clock_timestamp()))") + `) t
         ORDER BY t.visible_at, t.id + 0 LIMIT 1) IS NOT NULL,
       (SELECT t.visible_at FROM (` + timers.OverdueSQL("$5", "(SELECT coalesce($2::timestamptz, clock_timestamp()) - $6::interval)") + `) t
         ORDER BY t.visible_at, t.id + 0 LIMIT 1),
       count(*)::int, min(k.stuck_since)
  FROM (SELECT s.stuck_since FROM {schema}.sagas s WHERE s.saga = $1 AND s.stuck <> '' ORDER BY s.stuck_since LIMIT $7) k`

// LogState describes the open appends at one moment.
type LogState struct {
	At           time.Time
	Drawn        int64    // the last position that was allocated
	Writing      bool     // an append that began at or before Drawn is still open
	StillWriting bool     // the same, for the earlier position passed to ReadLog
	Types        []string // event types that any version of the saga reads
}

// ReadLog reads the clock, the last position and the open appends, in that order.
func (s Store) ReadLog(ctx context.Context, db pgsql.DB, earlier *int64) (l LogState, err error) {
	err = db.QueryRow(ctx, s.sql(logStateSQL), s.Saga, earlier).Scan(&l.At, &l.Drawn, &l.Writing, &l.StillWriting, &l.Types)
	return l, s.wrap("read the log position", err)
}

const logStateSQL = `
SELECT d.at, d.drawn, {schema}.writing_since(d.drawn), coalesce({schema}.writing_since($2), false),
       (SELECT n.types FROM {schema}.saga_names n WHERE n.saga = $1)
  FROM (SELECT n.at, {schema}.last_drawn() AS drawn
          FROM (SELECT clock_timestamp() AS at OFFSET 0) n OFFSET 0) d`

// Pending describes stored work that is due now, or returns "". By the database's clock, a timer that waits for its retry
// counts as due. By a test's clock, which may stand still, it does not.
func (s Store) Pending(ctx context.Context, db pgsql.DB) (work string, err error) {
	err = db.QueryRow(ctx, s.sql(`
SELECT CASE WHEN EXISTS (SELECT FROM {schema}.saga_plans WHERE saga = $1 AND state = 'running') THEN 'a running plan'
            WHEN EXISTS (SELECT FROM {schema}.sagas WHERE saga = $1 AND held > 0 AND paused_at IS NULL AND (stuck = '' OR stuck_step <> '')) THEN 'buffered inputs'
            WHEN $3::timestamptz IS NULL AND `+timers.AnyDueSQL("$2", "now()")+` THEN 'due timers'
            WHEN $3::timestamptz IS NOT NULL AND EXISTS (SELECT FROM (`+timers.UpcomingSQL+`) t WHERE t.queue = $2 AND t.next_at <= $3) THEN 'due timers'
            WHEN EXISTS (`+unblockedTimersSQL("$2", "$4", "$3")+`) THEN 'due timers'
            ELSE '' END`), s.Saga, TimerQueue(s.Saga), s.Now(), EventsConsumer(s.Saga)).Scan(&work)
	return work, s.wrap("read the pending work", err)
}
