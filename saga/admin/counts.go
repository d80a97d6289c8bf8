package admin

import (
	"context"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/saga/store"
	"github.com/daybook-go/daybook/internal/store/bulk"
	"github.com/daybook-go/daybook/internal/worker/parking"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// Count summarizes the unfinished instances of a saga.
type Count struct {
	Saga string `json:"saga"`
	// Running and Compensating add up to all unfinished instances. Stuck counts the instances that a manager has marked
	// as stuck, up to 100 more with a dead letter, and up to 100 with an overdue answer. It leaves out those that are only
	// paused, or only wait for a stalled process.
	Running      int       `json:"running"`
	Compensating int       `json:"compensating"`
	Stuck        int       `json:"stuck"`
	StuckSince   time.Time `json:"stuck_since,omitzero"` // of the instance that has been stuck longest
	Paused       int       `json:"paused"`
	// Timers counts unclaimed timers that are more than 30 s overdue. OverdueSince is their earliest due time.
	Timers       int       `json:"overdue_timers"`
	OverdueSince time.Time `json:"overdue_since,omitzero"`
}

// Counts summarizes up to 100 sagas that have instances, sorted by name. Each number stops at 10,000. It accepts
// [InSchema], [At] and [OverdueAfter].
func Counts(ctx context.Context, db DB, options ...ExplainOption) ([]Count, error) {
	o := applyOptions(options)
	return read(ctx, db, &o, "counts", func(tx pgx.Tx) ([]Count, error) {
		names, err := o.sagaNames(ctx, tx, 100)
		counts := make([]Count, len(names))
		for n, name := range names {
			c := &counts[n]
			c.Saga = name
			var unmarked bool
			err := tx.QueryRow(ctx, o.sql(countsSQL), name, store.TimerQueue(name), flow.CountsCap, o.clock(), stallThreshold,
				o.overdue, store.EventsConsumer(name), store.RepliesConsumer(name)).
				Scan(bulk.Into(&c.Running, &c.Compensating, &c.Stuck, &c.StuckSince, &c.Paused, &c.Timers, &c.OverdueSince, &unmarked)...)
			if err == nil && unmarked {
				err = o.countUnmarked(ctx, tx, c)
			}
			if err != nil {
				return nil, err
			}
		}
		return counts, err
	})
}

// maxUnmarked bounds the candidates that [settings.countUnmarked] takes from one stage.
const maxUnmarked = 100

// countUnmarked adds the stuck instances that no manager has marked.
func (o settings) countUnmarked(ctx context.Context, tx pgx.Tx, c *Count) error {
	common, err := o.inspect(ctx, tx, c.Saga)
	if err != nil {
		return err
	}
	l := &listing{inspection: common, filter: Filter{Saga: c.Saga}, inspected: map[instanceID]*inspection{}}
	for _, stage := range []string{"letters", "waiting"} {
		found, _, err := listStages[stageNumber(stage)].find(ctx, l, listCursor{}, maxUnmarked)
		if err != nil {
			return err
		}
		if err := l.inspectAll(ctx, found); err != nil {
			return err
		}
	}
	for _, r := range l.inspected {
		if r == nil || r.row.stuck != "" || r.ended() {
			continue
		}
		all := r.problems()
		n := slices.IndexFunc(all, func(p Problem) bool { return flow.MakesStuck(p.Reason) && !flow.IsStall(p.Reason) })
		if n < 0 {
			continue
		}
		c.Stuck = min(c.Stuck+1, flow.CountsCap)
		if since := all[n].Since; c.StuckSince.IsZero() || since.Before(c.StuckSince) {
			c.StuckSince = since
		}
	}
	return nil
}

// Names returns the sorted names of up to 100 installed sagas and up to 100 sagas with instances. It accepts [InSchema].
func (internals) Names(ctx context.Context, db DB, options ...ExplainOption) ([]string, error) {
	o := applyOptions(options)
	return read(ctx, db, &o, "names", func(tx pgx.Tx) ([]string, error) {
		rows, _ := tx.Query(ctx, o.sql(`(`+sagaNamesSQL+`) UNION (`+registry.SagasSQL+` LIMIT $1) ORDER BY 1`), 100)
		return pgx.CollectRows(rows, pgx.RowTo[string])
	})
}

const countsSQL = `
SELECT (SELECT count(*) FROM (SELECT FROM {schema}.sagas s WHERE s.saga = $1 AND s.state = 'running' AND s.ended_at IS NULL LIMIT $3) k)::int,
       (SELECT count(*) FROM (SELECT FROM {schema}.sagas s WHERE s.saga = $1 AND s.state = 'compensating' AND s.ended_at IS NULL LIMIT $3) k)::int,
       (SELECT count(*) FROM (SELECT FROM {schema}.sagas s WHERE s.saga = $1 AND s.stuck <> '' LIMIT $3) k)::int,
       (SELECT s.stuck_since FROM {schema}.sagas s WHERE s.saga = $1 AND s.stuck <> '' ORDER BY s.stuck_since LIMIT 1),
       (SELECT count(*) FROM (SELECT FROM {schema}.sagas s WHERE s.saga = $1 AND s.paused_at IS NOT NULL LIMIT $3) k)::int,
       o.timers, o.since,
       ((SELECT min(s.waits_since) FROM {schema}.sagas s WHERE s.saga = $1 AND s.waits_since IS NOT NULL)
          < coalesce($4::timestamptz, clock_timestamp()) - $6::interval) IS TRUE
       OR EXISTS (SELECT FROM (` + parking.OpenSQL + `) l WHERE l.consumer IN ($7, $8))
  FROM (SELECT count(*)::int AS timers, min(k.due_at) AS since FROM (
          SELECT t.due_at FROM {schema}.timers t
           WHERE t.queue || '' = $2 AND t.visible_at < coalesce($4::timestamptz, clock_timestamp()) - $5::interval ORDER BY t.visible_at LIMIT $3) k) o`
