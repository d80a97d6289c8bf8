// Package tagadmin installs tags and unique keys, enforces them, and adds them to stored events.
//
// It owns the table tagged_types, which has a row for each name and stored event type. A trigger on the events table,
// the guard, refuses writers that omit an enforced name. The backfill tags the events that were stored before. A row is
// ready once the backfill has reached the position at which the guard began. A unique key accepts claims earlier:
// once the backfill has passed the events that were stored before its installation, or by an import.
package tagadmin

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/store/bulk"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/tagsql"
)

const (
	// lockTimeout limits how long appends queue behind a transaction of this package that waits for a lock.
	lockTimeout = 100 * time.Millisecond
	// lockAttempts is the number of attempts to get the locks. They take about a minute.
	lockAttempts = 30
)

// DB is a pool.
type DB interface {
	pgsql.DB
	bulk.DB
}

// Admin manages the tags and unique keys of one store.
type Admin struct {
	DB     DB
	Schema string
	// Writers holds the catalogs with which the program appends. It is empty in tools.
	Writers []Writer
}

// Writer is the catalog of a stream category. The category may be unknown.
type Writer struct {
	Category string
	Events   *eventstore.Catalog
}

func (a Admin) sql(text string) string { return pgsql.Expand(text, a.Schema) }

// change runs f in a transaction that excludes all other changes and the backfill. It retries after a lock timeout.
func (a Admin) change(ctx context.Context, f func(pgx.Tx) error) error {
	for attempt := 1; ; attempt++ {
		err := bulk.Tx{}.Run(ctx, a.DB, func(tx pgx.Tx) error {
			b := &pgx.Batch{}
			b.Queue(a.sql(`SELECT pg_advisory_xact_lock({schema}.tagging_lock())`))
			b.Queue(`SELECT set_config('lock_timeout', $1, true)`, lockTimeout.String())
			if err := tx.SendBatch(ctx, b).Close(); err != nil {
				return err
			}
			return f(tx)
		})
		if !pgsql.IsContention(err) {
			return err
		}
		if attempt == lockAttempts || !backoff.Sleep(ctx, backoff.Nth(attempt)) {
			return fmt.Errorf("a long transaction or a vacuum uses the events table: repeat this when it has ended: %w", err)
		}
	}
}

// Enforce makes the store refuse events without the name. It does not wait for the backfill.
func (a Admin) Enforce(ctx context.Context, name string) error {
	return a.change(ctx, func(tx pgx.Tx) error {
		rows, err := a.rowsOf(ctx, tx, name)
		var open []pair
		for _, r := range rows {
			if r.EnforcedAfter == nil {
				open = append(open, r.pair)
			}
		}
		if err != nil || len(open) == 0 {
			return err
		}
		return a.guard(ctx, tx, open)
	})
}

// guard enforces more pairs, and makes the trigger match the table. It blocks appends until tx ends.
func (a Admin) guard(ctx context.Context, tx pgx.Tx, more []pair) error {
	_, err := tx.Exec(ctx, a.sql(`SELECT {schema}.guard_tags($1)`), keys(more))
	return err
}

// Relax lets writers omit the name again. The name is not ready until [Admin.Enforce] has had all events tagged again.
func (a Admin) Relax(ctx context.Context, name string) error {
	return a.change(ctx, func(tx pgx.Tx) error {
		if _, err := a.rowsOf(ctx, tx, name); err != nil {
			return err
		}
		b := &pgx.Batch{}
		b.Queue(`SELECT pg_advisory_xact_lock($1)`, tagsql.StoreLock(a.Schema)) // waits for the decisions that found the name ready
		b.Queue(a.sql(`UPDATE {schema}.tagged_types SET enforced_after = NULL, tagged_through = 0, relaxed = true, joining = false, failed_at = 0 WHERE name = $1`), name)
		if err := tx.SendBatch(ctx, b).Close(); err != nil {
			return err
		}
		return a.guard(ctx, tx, nil)
	})
}

// Remove deletes a name that is not enforced, and its stored values. If eventType is not empty, it does so only for
// that type.
func (a Admin) Remove(ctx context.Context, name, eventType string) error {
	err := a.change(ctx, func(tx pgx.Tx) error {
		rows, err := a.rowsOf(ctx, tx, name)
		if err != nil {
			return err
		}
		found := false
		for _, r := range rows {
			if eventType != "" && r.Type != eventType {
				continue
			}
			if found = true; r.EnforcedAfter != nil {
				return Refusal(fmt.Sprintf("%q is enforced: run `%s`, and deploy code that does not declare it", name, safetext.Command("daybook tags relax %s", name)))
			}
		}
		if !found {
			return Refusal(fmt.Sprintf("event type %.200q does not have %q: see `daybook tags`", eventType, name))
		}
		if err := tagsql.DeleteName(ctx, tx, a.Schema, name, eventType); err != nil {
			return err
		}
		_, err = tx.Exec(ctx, a.sql(`DELETE FROM {schema}.tagged_types WHERE name = $1 AND $2 IN ('', type)`), name, eventType)
		return err
	})
	if err != nil {
		return err
	}
	return a.change(ctx, func(tx pgx.Tx) error { return a.guard(ctx, tx, nil) }) // drops the trigger with the last name
}

// Refusal is the error of a request that does not fit the state of a name. Nothing was changed.
type Refusal string

// Error returns the reason and the remedy.
func (r Refusal) Error() string { return string(r) }

// pair is the key of a row of tagged_types.
type pair struct{ Name, Type string }

// keys returns pairs in the form "name type". Neither part can contain a space.
func keys(pairs []pair) []string {
	list := make([]string, len(pairs))
	for i, p := range pairs {
		list[i] = p.Name + " " + p.Type
	}
	return list
}

// row is a row of tagged_types.
type row struct {
	pair
	Unique, Relaxed, Ready              bool
	TaggedThrough, HistoryEnd, FailedAt int64
	EnforcedAfter                       *int64
}

func (a Admin) rows(ctx context.Context, db pgsql.DB) ([]row, error) {
	rows, _ := db.Query(ctx, a.sql(`
SELECT name, type, is_unique, relaxed, ready, tagged_through, history_end, failed_at, enforced_after FROM {schema}.tagged_types ORDER BY name, type`))
	return pgx.CollectRows(rows, pgx.RowToStructByPos[row])
}

// rowsOf returns the rows of a name, and refuses an unknown name.
func (a Admin) rowsOf(ctx context.Context, db pgsql.DB, name string) (own []row, _ error) {
	all, err := a.rows(ctx, db)
	for _, r := range all {
		if r.Name == name {
			own = append(own, r)
		}
	}
	if err == nil && len(own) == 0 {
		err = Refusal(fmt.Sprintf("no tag or unique key %.200q is installed: see `daybook tags`, or call App.Migrate", name))
	}
	return own, err
}
