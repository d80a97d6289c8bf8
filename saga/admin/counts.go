package admin

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/ops/bulk"
	"github.com/daybook-go/daybook/internal/worker/registry"
	"github.com/daybook-go/daybook/saga/internal/store"
)

// CountsCap is the largest number that [Counts] reports. A count of CountsCap means that many or more.
const CountsCap = 10_000

// Count summarizes the unfinished instances of a saga.
type Count struct {
	Saga string `json:"saga"`
	// Running and Compensating add up to all unfinished instances. Stuck counts the instances that a manager has marked
	// as stuck.
	Running      int       `json:"running"`
	Compensating int       `json:"compensating"`
	Stuck        int       `json:"stuck"`
	StuckSince   time.Time `json:"stuck_since,omitzero"` // of the instance that has been stuck longest
	Paused       int       `json:"paused"`
	// Timers counts unclaimed timers that are more than 30 s overdue. OverdueSince is their earliest due time.
	Timers       int       `json:"overdue_timers"`
	OverdueSince time.Time `json:"overdue_since,omitzero"`
}

// Counts summarizes up to 100 sagas that have instances, sorted by name. Each number stops at [CountsCap]. It accepts
// [InSchema] and [At].
func Counts(ctx context.Context, db DB, options ...ExplainOption) ([]Count, error) {
	o := applyOptions(options)
	return read(ctx, db, &o, "counts", func(tx pgx.Tx) ([]Count, error) {
		names, err := o.sagaNames(ctx, tx, 100)
		counts := make([]Count, len(names))
		for n, name := range names {
			c := &counts[n]
			c.Saga = name
			err := tx.QueryRow(ctx, o.sql(countsSQL), name, store.TimerQueue(name), CountsCap, o.clock(), stallThreshold).
				Scan(bulk.Into(&c.Running, &c.Compensating, &c.Stuck, &c.StuckSince, &c.Paused, &c.Timers, &c.OverdueSince)...)
			if err != nil {
				return nil, err
			}
		}
		return counts, err
	})
}

// Names returns the sorted names of up to 100 installed sagas and up to 100 sagas with instances. It accepts [InSchema].
func Names(ctx context.Context, db DB, options ...ExplainOption) ([]string, error) {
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
       o.timers, o.since
  FROM (SELECT count(*)::int AS timers, min(k.due_at) AS since FROM (
          SELECT t.due_at FROM {schema}.timers t
           WHERE t.queue || '' = $2 AND t.visible_at < coalesce($4::timestamptz, clock_timestamp()) - $5::interval ORDER BY t.visible_at LIMIT $3) k) o`
