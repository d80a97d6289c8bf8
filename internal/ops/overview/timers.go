package overview

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/ops/bulk"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/saga/admin"
)

// Timer is a timer of a saga instance.
type Timer struct {
	Saga, Key, Name string
	Due             time.Time
	// Error is that of the last failed attempt.
	Error string
}

// ListOverdueTimers returns the oldest of the timers that [Reading.OverdueTimers] counts.
func ListOverdueTimers(ctx context.Context, pool *pgxpool.Pool, schema string, limit int) (timers []Timer, err error) {
	err = bulk.Tx{ReadOnly: true}.Run(ctx, pool, func(tx pgx.Tx) error {
		sagas, err := admin.Names(ctx, tx, admin.InSchema(schema))
		if err != nil {
			return err
		}
		// With stale statistics, the planner would read and sort every overdue timer.
		if _, err := tx.Exec(ctx, "SELECT set_config('enable_sort', 'off', true)"); err != nil {
			return err
		}
		rows, _ := tx.Query(ctx, pgsql.Expand(overdueTimersSQL, schema), sagas, limit)
		timers, err = pgx.CollectRows(rows, func(row pgx.CollectableRow) (t Timer, err error) {
			err = row.Scan(&t.Saga, &t.Name, &t.Due, &t.Error)
			t.Key, t.Name = splitTimerName(t.Name)
			return t, err
		})
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("read the overdue timers of schema %q: %w", schema, err)
	}
	return timers, nil
}

// splitTimerName parses the stored form "length of key:key:run:name".
func splitTimerName(stored string) (key, name string) {
	length, rest, _ := strings.Cut(stored, ":")
	n, err := strconv.Atoi(length)
	if err != nil || n < 0 || n >= len(rest) {
		return "", stored
	}
	_, name, _ = strings.Cut(rest[n+1:], ":")
	return rest[:n], name
}

const overdueTimersSQL = `
SELECT s.saga, t.name, t.due_at, t.error FROM unnest($1::text[]) s(saga), LATERAL (
  SELECT name, due_at, error FROM {schema}.timers
   WHERE queue || '' = 'saga:' || s.saga AND visible_at < now() - interval '30 seconds' ORDER BY visible_at LIMIT $2::int) t
 ORDER BY t.due_at, s.saga, t.name LIMIT $2::int`
