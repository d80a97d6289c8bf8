package erasure

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/base/control"
	"github.com/daybook-go/daybook/internal/base/finding"
	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/service"
)

// A GIN index never removes a word, and every rebuild of a view keeps its table and indexes. Once the rows are clean, an
// erasure therefore notes the files of their search indexes in erasures.outside. An index is stale while it has such a file.
// The owner's role rebuilds stale indexes before it completes the erasure. Other roles cannot, and report them.

// indexesSQL lists the search indexes. A leftover is the invalid copy from a REINDEX that has not finished. The age
// counts the transactions since the build began. Unlike the row in pg_class, it survives a new name or owner.
var indexesSQL = `
WITH indexes AS MATERIALIZED (
  SELECT 'index ' || relfilenode AS id, indexrelid::regclass::text AS name, consumer, indrelid, pg_has_role(relowner, 'USAGE') AS owned,
         (SELECT age(a.xmin) FROM pg_attribute a WHERE a.attrelid = indexrelid AND a.attnum = 1) AS age,
         NOT indisvalid AND relname ~ '_cc(new|old)[0-9]*$' AS leftover
    FROM (` + versions.SearchIndexesSQL + `) s)`

// notedIndexesSQL selects the files that erasure e has noted.
const notedIndexesSQL = `SELECT id FROM unnest(e.outside) id WHERE starts_with(id, 'index ')`

// overlookedSQL is true if erasure e was completed after index x was built, and has noted no index. A release without
// searches does that in a rolling deployment. It is a guess, because a copy of the database can change the order.
const overlookedSQL = `e.completed_at IS NOT NULL AND x.consumer = ANY (e.projections)
   AND age(e.xmin) >= 0 AND age(e.xmin) < x.age AND NOT EXISTS (` + notedIndexesSQL + `)`

// staleSQL joins each erasure e with its stale indexes x. The statement must begin with indexesSQL.
const staleSQL = ` FROM indexes x JOIN {schema}.erasures e ON x.id = ANY (e.outside) OR ` + overlookedSQL + ` WHERE EXISTS (TABLE indexes)`

// remedySQL is the statement that removes the file of index x. Without CONCURRENTLY, REINDEX would block the view, and
// would also index the dead rows that an older transaction can see.
const remedySQL = `CASE WHEN x.leftover THEN 'DROP' ELSE 'REINDEX' END || ' INDEX CONCURRENTLY ' || x.name`

// noteIndexes notes the indexes of erasures whose rows are clean, and returns the subjects that need not wait for any.
func (e *Erasures) noteIndexes(ctx context.Context, tx pgx.Tx, subjects []string) (ready []string, _ error) {
	const affected = "SELECT x.id FROM indexes x WHERE x.consumer = ANY (e.projections)"
	_, err := tx.Exec(ctx, e.sql(indexesSQL+`
UPDATE {schema}.erasures e SET outside = outside || ARRAY(`+affected+`)
 WHERE subject = ANY ($1) AND EXISTS (`+affected+`) AND NOT EXISTS (`+notedIndexesSQL+`)`), subjects)
	if err != nil {
		return nil, err
	}
	rows, _ := tx.Query(ctx, e.sql(indexesSQL+" SELECT unnest($1::text[]) EXCEPT SELECT e.subject"+staleSQL+" AND x.owned AND e.subject = ANY ($1)"), subjects)
	return pgx.CollectRows(rows, pgx.RowTo[string])
}

// dueRemediesSQL selects the statements for the erasure of $1, or for all unfinished erasures if $1 is empty. It skips a
// table that a user is maintaining, because two concurrent builds would deadlock.
var dueRemediesSQL = indexesSQL + `,
stale AS (SELECT x.id, x.indrelid` + staleSQL + ` AND x.owned AND (e.subject = $1 OR $1 = '' AND e.completed_at IS NULL))
SELECT ` + remedySQL + ` FROM indexes x
 WHERE EXISTS (SELECT FROM stale s WHERE s.id = x.id OR s.indrelid = x.indrelid AND x.leftover)
   AND NOT EXISTS (SELECT FROM pg_locks l JOIN pg_stat_activity a USING (pid)
                    WHERE l.relation = x.indrelid AND l.mode = 'ShareUpdateExclusiveLock' AND a.datname = current_database() AND a.usesysid IS NOT NULL)
 ORDER BY x.leftover DESC, x.name`

// rebuildIndexes rebuilds the stale indexes that the role owns, unless another process is doing so. If awaited is not
// empty, it handles only that erasure, even if another role has completed it.
func (e *Erasures) rebuildIndexes(ctx context.Context, awaited string) error {
	// Only a transaction can hold the lock behind a pooler.
	return pgx.BeginTxFunc(ctx, e.pool, pgsql.MaintenanceTxIdleFor(time.Minute), func(tx pgx.Tx) error {
		var locked bool
		err := tx.QueryRow(ctx, e.sql(`
SELECT CASE WHEN EXISTS (SELECT FROM {schema}.erasures e WHERE subject = $2 AND (completed_at IS NOT NULL OR EXISTS (`+notedIndexesSQL+`)))
              OR $2 = '' AND EXISTS (SELECT FROM {schema}.erasures e WHERE completed_at IS NULL AND EXISTS (`+notedIndexesSQL+`))
            THEN pg_try_advisory_xact_lock(`+lockClass+`, $1) ELSE false END`), int32(pgsql.LockKey(e.schema+"\x00indexes")), awaited).Scan(&locked)
		if err != nil || !locked {
			return err
		}
		rows, _ := tx.Query(ctx, e.sql(dueRemediesSQL), awaited)
		remedies, failed := pgx.CollectRows(rows, pgx.RowTo[string])
		for _, statement := range remedies {
			switch err := e.execBeside(ctx, tx, statement); {
			case err == nil, pgsql.IsMissing(err), pgsql.Is(err, pgsql.Deadlock, "42704"): // undefined object; the next call sees what is left
			case pgsql.Is(err, pgsql.LockNotAvailable):
				return fmt.Errorf("%s waits for a long transaction: let that finish, or end it: %w", statement, err)
			default:
				failed = cmp.Or(failed, fmt.Errorf("remove erased words from a search index: %w: if this persists, run %s", err, statement))
			}
		}
		return failed
	})
}

// execBeside runs a statement on a connection of its own, and keeps tx alive meanwhile.
func (e *Erasures) execBeside(ctx context.Context, tx pgx.Tx, statement string) error {
	cfg := e.pool.Config()
	pgsql.LimitOnlyLockWaits(cfg, stallTimeout)
	side, err := service.OpenSide(cfg)
	if err != nil {
		return err
	}
	defer side.Close()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	done := make(chan error, 1)
	go func() {
		_, err := side.Exec(ctx, statement)
		done <- err
	}()
	for {
		// This also closes the portal of the previous query, for whose snapshot the statement would wait.
		if _, err := tx.Exec(ctx, "SELECT"); err != nil {
			return err
		}
		select {
		case err := <-done:
			return err
		case <-time.After(5 * time.Second):
		}
	}
}

// staleIndexes returns the names of the stale indexes of an erasure.
func (e *Erasures) staleIndexes(ctx context.Context, subject string) ([]string, error) {
	rows, _ := pgsql.Maintenance(e.pool).Query(ctx, e.sql(indexesSQL+" SELECT x.name"+staleSQL+" AND e.subject = $1 ORDER BY 1"), subject)
	return pgx.CollectRows(rows, pgx.RowTo[string])
}

// staleView is a view with stale indexes.
type staleView struct {
	name     string
	deletion bool
	guess    bool
	remedies []string
}

const staleViewSQL = `x.consumer, ` + control.IsDeletionSQL + `, bool_or(x.id = ANY (e.outside)) IS NOT TRUE, array_agg(DISTINCT ` + remedySQL + `)` + staleSQL

var staleViews = remains{
	ofSubjectsSQL: indexesSQL + " SELECT e.subject, " + staleViewSQL + " AND e.subject = ANY ($1) GROUP BY 1, 2 ORDER BY 2",
	summarySQL:    indexesSQL + " SELECT " + staleViewSQL + " AND e.completed_at IS NOT NULL GROUP BY 1, 2 ORDER BY 1, 2",
	newPlace:      func() place { return new(staleView) },
}

func (v *staleView) targets() []any { return []any{&v.name, &v.deletion, &v.guess, &v.remedies} }

func (v *staleView) finding() finding.Finding {
	return finding.Finding{
		Code: uncheckedCode(v.deletion), Subject: "search/" + v.name, Guess: v.guess, Suspicion: v.guess,
		Cause:  fmt.Sprintf("the file of a search index of view %q may still hold removed words, although no query returns them", v.name),
		Remedy: "as the owner of its tables, run " + strings.Join(v.remedies, ", and then "),
	}
}
