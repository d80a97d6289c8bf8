package erasure

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/base/control"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
)

// In a store with tenants, an erasure before schema 63 has missed the queued commands of its streams. It therefore
// erases its copies once more. It stays complete meanwhile, and rebuilds no projection.

// missedSQL is true for such a completed erasure e. Later ones set statistics_kept before they complete.
const missedSQL = `(e.statistics_kept IS NULL AND NOT ` + control.IsRemovalSQL + ` AND ` + tenantsql.HasTenantsSQL + `)`

// atRestSQL is false while the tenant of erasure e is being moved or removed, so that this store may lack some of its rows.
var atRestSQL = tenantsql.StateSQL(`CASE WHEN `+control.IsDeletionSQL+` THEN {schema}.tenant_of(e.subject) ELSE `+tenantsql.OwnerSQL("e.subject")+` END`) +
	string(` IN ('`+tenancy.Active+`', '`+tenancy.Suspended+`', '`+tenancy.Unknown+`')`)

// eraseMissed removes the copies that the selected erasures have missed, or waits for the process that is doing so.
func (e *Erasures) eraseMissed(ctx context.Context, which selection, subject string) error {
	due := e.sql("SELECT subject FROM {schema}.erasures e WHERE " + string(which) + " AND " + missedSQL + " AND " + atRestSQL)
	for {
		var found, locked bool
		a := attempt{step: step{do: e.eraseAgain}, awaited: subject}
		err := pgx.BeginTxFunc(ctx, e.pool, pgsql.MaintenanceTx(), func(tx pgx.Tx) (err error) {
			if err := tx.QueryRow(ctx, "SELECT EXISTS ("+due+")", subject).Scan(&found); !found {
				return err
			}
			if locked, err = e.lockStep(ctx, tx, "missed"); !locked {
				return err
			}
			rows, _ := tx.Query(ctx, due+" ORDER BY requested_at LIMIT $2 FOR UPDATE", subject, maxBatch)
			subjects, err := pgx.CollectRows(rows, pgx.RowTo[string])
			if err != nil || len(subjects) == 0 {
				return err
			}
			return a.run(ctx, tx, subjects)
		})
		switch err = cmp.Or(err, a.failed); {
		case pgsql.IsContention(err), err == nil && found && !locked:
			backoff.Sleep(ctx, time.Second)
		case err != nil, !found:
			return err
		}
	}
}

// eraseAgain removes the copies of completed erasures. It has to search for the streams of people, because a completed
// erasure does not keep them.
func (e *Erasures) eraseAgain(ctx context.Context, tx pgx.Tx, subjects []string) error {
	people, deletions, _ := splitDeletions(subjects)
	found, err := e.find(ctx, tx, people, true)
	if err != nil {
		return err
	}
	b := &pgx.Batch{}
	b.Queue(e.sql(noteCleanIndexesSQL), subjects)
	for subject, f := range found {
		b.Queue(e.sql("UPDATE {schema}.erasures SET streams = $2 WHERE subject = $1"), subject, pgsql.NotNull(slices.Collect(maps.Keys(f.streams))))
	}
	if err := tx.SendBatch(ctx, b).Close(); err != nil {
		return err
	}
	if err := e.eraseAndSet(ctx, tx, subjects, "streams = '{}', statistics_due = NULL, statistics_kept = '{}'"); err != nil {
		return err
	}
	return e.noteRemaining(ctx, tx, deletions)
}
