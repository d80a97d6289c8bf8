package store

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/worker/timers"
)

// DueTimers returns the names and due times of the saga's timers in ranges that are due at now.
func (s Store) DueTimers(ctx context.Context, tx pgx.Tx, ranges []timers.Range, now time.Time) ([]timers.Timer, error) {
	if len(ranges) == 0 {
		return nil, nil
	}
	var c columns
	for _, r := range ranges {
		c.add(r.First, r.End)
	}
	rows, _ := tx.Query(ctx, s.sql(dueTimersSQL), c.appendTo(TimerQueue(s.Saga), now)...)
	due, err := pgx.CollectRows(rows, func(row pgx.CollectableRow) (timer timers.Timer, err error) {
		err = row.Scan(&timer.Name, &timer.Due)
		return timer, err
	})
	return due, s.wrap("read the due timers", err)
}

const dueTimersSQL = `
SELECT t.name, t.due_at FROM unnest($3::text[], $4::text[]) u(first, behind)
 CROSS JOIN LATERAL (SELECT x.name, x.due_at FROM {schema}.timers x WHERE x.queue = $1 AND x.name >= u.first AND x.name < u.behind OFFSET 0) t
 WHERE t.due_at <= $2`
