package admin

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/bulk"
	"github.com/daybook-go/daybook/saga/internal/store"
)

// CountsCap is how far [Counts] counts: a number that is CountsCap stands for that many or more.
const CountsCap = 10_000

// Count is how many instances a saga has under way, and what keeps them.
type Count struct {
	Saga string `json:"saga"`
	// Running and Compensating are all that have not ended; Stuck are those of them that do not go on by themselves, as the
	// managers know it, Paused those that somebody has paused.
	Running      int       `json:"running"`
	Compensating int       `json:"compensating"`
	Stuck        int       `json:"stuck"`
	StuckSince   time.Time `json:"stuck_since,omitzero"` // the first of them
	Paused       int       `json:"paused"`
	// Timers were due more than 30 s ago and nobody has them; OverdueSince is when the first of them was due.
	Timers       int       `json:"overdue_timers"`
	OverdueSince time.Time `json:"overdue_since,omitzero"`
}

// Counts counts what each saga that has instances has under way, in the order of their names, at most 100 sagas. Each
// number is counted by an index, up to [CountsCap]. Of the options it takes [InSchema] and [At].
func Counts(ctx context.Context, db DB, options ...ExplainOption) ([]Count, error) {
	o := applyOptions(options)
	return read(ctx, db, o, "counts", func(tx pgx.Tx) ([]Count, error) {
		names, err := o.sagas(ctx, tx, 100)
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
	return read(ctx, db, o, "names", func(tx pgx.Tx) ([]string, error) {
		rows, _ := tx.Query(ctx, o.sql(`(`+explainSagasSQL+`) UNION (
SELECT substr(consumer, 6) FROM {schema}.consumers WHERE kind = 'saga' AND consumer LIKE 'saga-%' AND consumer NOT LIKE '%-replies' LIMIT $1)
ORDER BY 1`), 100)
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
