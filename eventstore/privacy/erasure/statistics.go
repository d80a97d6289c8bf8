package erasure

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/base/control"
	"github.com/daybook-go/daybook/internal/base/finding"
	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// ANALYZE copies values to the planner's statistics, where pg_stats shows them after their rows are gone. Once its rows
// are clean, an erasure therefore lists its tables in erasures.statistics_due, and completes when that list is empty. A
// table whose statistics cannot be renewed moves to statistics_kept, and is reported.

// revisitEvery is how often a worker looks for completed erasures that have left statistics.
const revisitEvery = 10 * time.Minute

// selection is an SQL condition for erasures e. It uses a subject in $1, which may be empty.
type selection string

const (
	unfinishedErasures selection = "e.completed_at IS NULL AND $1 = ''"
	completedErasures  selection = "e.completed_at IS NOT NULL AND $1 = ''"
	completedErasure   selection = "e.completed_at IS NOT NULL AND e.subject = $1"
)

// awaitStatistics removes the last copies of erasures whose projections are clean, and completes those whose statistics
// have been renewed since.
func (e *Erasures) awaitStatistics(ctx context.Context, tx pgx.Tx, subjects []string) error {
	var unlisted, renewed []string
	err := tx.QueryRow(ctx, e.sql(`
SELECT array_agg(subject) FILTER (WHERE statistics_due IS NULL), array_agg(subject) FILTER (WHERE statistics_due = '{}')
  FROM {schema}.erasures WHERE subject = ANY ($1)`), subjects).Scan(&unlisted, &renewed)
	if err == nil && len(renewed) > 0 {
		err = e.complete(ctx, tx, renewed)
	}
	if err != nil || len(unlisted) == 0 {
		return err
	}
	if err := e.listTables(ctx, tx, unlisted); err != nil {
		return err
	}
	// The copies are erased a second time, because errors stored since the first time may quote the old rows of a projection.
	if err := e.sweep(ctx, tx, unlisted, "copies", "streams", "texts"); err != nil {
		return err
	}
	// The assignments change nothing, but their triggers erase tags and the errors of workers.
	return e.eraseAndSet(ctx, tx, unlisted, "phase = phase, completed_at = NULL")
}

// unlistTables is called when erasures have more rows to clean, so that they renew the statistics afterwards.
func (e *Erasures) unlistTables(ctx context.Context, tx pgx.Tx, subjects []string) error {
	_, err := tx.Exec(ctx, e.sql("UPDATE {schema}.erasures SET statistics_due = NULL WHERE subject = ANY ($1) AND statistics_due IS NOT NULL"), subjects)
	return err
}

// renewStatistics renews the due statistics of unfinished erasures, unless another process is doing so. It reports
// whether there were any.
func (e *Erasures) renewStatistics(ctx context.Context) (found bool, err error) {
	for {
		if advanced, err := e.renewNext(ctx, unfinishedErasures, ""); !advanced || err != nil {
			return found, err
		}
		found = true
	}
}

// renewNext works through the due tables of the oldest selected erasure, until one has statistics. All selected
// erasures share that work. The transaction then commits, so that it holds the locks of only one table.
func (e *Erasures) renewNext(ctx context.Context, which selection, subject string) (advanced bool, err error) {
	err = pgx.BeginTxFunc(ctx, e.pool, pgsql.MaintenanceTx(), func(tx pgx.Tx) error {
		if locked, err := e.lockStep(ctx, tx, "statistics"); !locked {
			return err
		}
		var subjects, tables []string
		err := tx.QueryRow(ctx, e.sql(`
WITH due AS MATERIALIZED (
  SELECT subject, statistics_due FROM {schema}.erasures e WHERE `+string(which)+` AND statistics_due <> '{}' ORDER BY requested_at LIMIT $2 FOR UPDATE)
SELECT ARRAY(SELECT subject FROM due), (SELECT statistics_due FROM due LIMIT 1)`), subject, maxBatch).Scan(&subjects, &tables)
		if err != nil || len(subjects) == 0 {
			return err
		}
		var done, kept []string
		for _, table := range tables {
			hadSamples, renewed, err := e.renewTable(ctx, tx, table, subjects)
			if err != nil {
				return err
			}
			done = append(done, table)
			if hadSamples && !renewed {
				kept = append(kept, table)
			}
			if hadSamples {
				break
			}
		}
		advanced = true
		_, err = tx.Exec(ctx, e.sql(`
UPDATE {schema}.erasures SET statistics_due = ARRAY(SELECT t FROM unnest(statistics_due) t WHERE t <> ALL ($2::text[])),
       statistics_kept = ARRAY(SELECT t FROM unnest(statistics_kept) t WHERE t <> ALL ($2::text[])
                               UNION SELECT t FROM unnest(statistics_due || statistics_kept) t WHERE t = ANY ($3::text[]))
 WHERE subject = ANY ($1) AND statistics_due && $2::text[]`), subjects, done, kept)
		return err
	})
	if pgsql.IsContention(err) {
		return false, nil
	}
	return advanced, err
}

func (e *Erasures) renewTable(ctx context.Context, tx pgx.Tx, table string, subjects []string) (hadSamples, renewed bool, err error) {
	var oid uint32
	var owned bool
	var storeTable string
	err = tx.QueryRow(ctx, `
SELECT c.oid, pg_has_role(c.relowner, 'USAGE'), CASE n.nspname WHEN $2::name THEN root.relname::text ELSE '' END
  FROM pg_class c JOIN pg_class root ON root.oid = coalesce(pg_partition_root(c.oid)::oid, c.oid) JOIN pg_namespace n ON n.oid = root.relnamespace
 WHERE c.oid = `+versions.TableNamedSQL("$1::text"), table, e.schema).Scan(&oid, &owned, &storeTable)
	if errors.Is(err, pgx.ErrNoRows) { // it was dropped with its statistics
		return false, false, nil
	} else if err != nil {
		return false, false, err
	}
	call := "{schema}.erase_statistics($1::oid, $2, $3)"
	if owned {
		call = "{schema}.renew_statistics($1::oid, $2, $3)"
	}
	columns, rough := sampleOf(storeTable, subjects)
	err = tx.QueryRow(ctx, e.sql("SELECT r IS NOT NULL, r IS TRUE FROM "+call+" r"), oid, columns, rough).Scan(&hadSamples, &renewed)
	return hadSamples, renewed, err
}

// storeOwnerSQL is the role as which erase_statistics runs.
const storeOwnerSQL = `(SELECT relowner FROM pg_class WHERE oid = '{schema}.erasures'::regclass)`

// retriedSQL is the array of the kept tables of erasure e that this role can try again.
var retriedSQL = `ARRAY(SELECT t FROM unnest(e.statistics_kept) t JOIN pg_class c ON c.oid = ` + versions.TableNamedSQL("t") + `
  WHERE pg_has_role(c.relowner, 'USAGE') OR pg_has_role(` + storeOwnerSQL + `, c.relowner, 'USAGE') ORDER BY c.relkind, c.oid)`

// noteCleanIndexesSQL must precede any other update of the completed erasures $1; see the SQL function with_clean_indexes.
var noteCleanIndexesSQL = indexesSQL + " UPDATE {schema}.erasures e SET outside = {schema}.with_clean_indexes(outside, projections)" + `
 WHERE subject = ANY ($1) AND NOT EXISTS (SELECT FROM indexes x WHERE ` + overlookedSQL + ")"

// unlistedSQL is true for a completed erasure e that has yet to list its tables. One from before the column
// results_erased lists them again, because it has kept some results, and has renewed the statistics of fewer columns.
var unlistedSQL = `(e.statistics_due IS NULL OR e.results_erased IS NULL AND NOT ` + control.IsRemovalSQL + ` AND ` + atRestSQL + `)`

// revisit renews the statistics that completed erasures have left. An earlier release may have completed them, or a
// table may have been busy. It first removes any copies that they have missed.
func (e *Erasures) revisit(ctx context.Context, which selection, subject string) error {
	failed := e.eraseMissed(ctx, which, subject)
	var found bool
	err := pgx.BeginTxFunc(ctx, e.pool, pgsql.MaintenanceTx(), func(tx pgx.Tx) error {
		var all, unlisted []string
		err := tx.QueryRow(ctx, e.sql(`
SELECT array_agg(subject), array_agg(subject) FILTER (WHERE unlisted) FROM (
  SELECT subject, `+unlistedSQL+` AS unlisted FROM {schema}.erasures e
   WHERE `+string(which)+` AND NOT `+missedSQL+`
     AND (`+unlistedSQL+` OR statistics_due <> '{}' OR statistics_kept <> '{}' AND `+retriedSQL+` <> '{}')
   ORDER BY requested_at FOR UPDATE) e`), subject).Scan(&all, &unlisted)
		if found = len(all) > 0; !found {
			return err
		}
		b := &pgx.Batch{}
		b.Queue(e.sql(noteCleanIndexesSQL), all)
		b.Queue(e.sql("UPDATE {schema}.erasures e SET statistics_due = "+retriedSQL+" WHERE subject = ANY ($1) AND statistics_due = '{}'"), all)
		if err := tx.SendBatch(ctx, b).Close(); err != nil {
			return err
		}
		return e.listTables(ctx, tx, unlisted)
	})
	for due := found; due && err == nil; {
		var advanced bool
		if advanced, err = e.renewNext(ctx, which, subject); advanced || err != nil {
			continue
		}
		err = e.pool.QueryRow(ctx, e.sql("SELECT EXISTS (SELECT FROM {schema}.erasures e WHERE "+string(which)+" AND statistics_due <> '{}')"), subject).Scan(&due)
		if due { // another process has the lock
			backoff.Sleep(ctx, 100*time.Millisecond)
		}
	}
	return cmp.Or(failed, err)
}

// keptSQL joins each completed erasure e with the names t of its kept tables. A table of another owner counts until an
// ANALYZE has found rows in it. An older schema lacks the column.
var keptSQL = `
  FROM {schema}.erasures e, jsonb_array_elements_text(nullif(to_jsonb(e) -> 'statistics_kept', 'null')) t, pg_class c
 WHERE e.completed_at IS NOT NULL AND c.oid = ` + versions.TableNamedSQL("t") + `
   AND (pg_has_role(` + storeOwnerSQL + `, c.relowner, 'USAGE') OR c.reltuples <= 0 OR (pg_stat_get_last_analyze_time(c.oid) > e.completed_at) IS NOT TRUE)`

// keptTable is a table whose statistics an erasure could not renew.
type keptTable struct {
	name              string
	deletion, foreign bool
}

const keptTableSQL = "t, " + control.IsDeletionSQL + ", NOT pg_has_role(" + storeOwnerSQL + ", c.relowner, 'USAGE')"

var keptTables = remains{
	ofSubjectsSQL: "SELECT subject, " + keptTableSQL + keptSQL + " AND subject = ANY ($1) ORDER BY 2",
	summarySQL:    "SELECT DISTINCT " + keptTableSQL + keptSQL + " ORDER BY 1, 2",
	newPlace:      func() place { return new(keptTable) },
}

func (t *keptTable) targets() []any { return []any{&t.name, &t.deletion, &t.foreign} }

// finding is a guess, because statistics hold only a sample of the values.
func (t *keptTable) finding() finding.Finding {
	f := finding.Finding{
		Code: uncheckedCode(t.deletion), Subject: "statistics/" + t.name, Guess: true, Suspicion: true,
		Cause:  fmt.Sprintf("the planner's statistics of table %s may still hold removed values", t.name),
		Remedy: "repeat the erasure once the table has rows and no maintenance is running on it, or as a superuser; the workers also try again",
	}
	if t.foreign {
		f.Remedy = "as its owner, and while it has rows, run ANALYZE " + t.name
	}
	return f
}
