package admin

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/flow"
	"github.com/daybook-go/daybook/saga/internal/store"
)

// Withdraw decides that a version is the newest of a saga, in place of a higher one that was installed, or has run, and does
// not come back. Programs that have it take the events again, without what the higher one alone reads: it is passed by, for
// good, so do not withdraw a version that is only late. Instances that began with a higher version wait for a program that
// has it.
//
// First stop the programs that have a higher version. One that still runs, or runs again, says so with a line in its log, and
// its version is the newest again; for Config.Lease the others leave the events alone, so that nothing is lost meanwhile.
//
// Who and why are kept with the saga. The error is a [*OperatorError] when the newest version is not higher.
func (o Operator) Withdraw(ctx context.Context, saga string, newest int) error {
	if err := o.validate(); err != nil {
		return err
	}
	switch {
	case !flow.NameForm.MatchString(saga):
		return invalidError("saga", fmt.Sprintf("%.100q", saga), "is no name of a saga", "name one")
	case newest < 1:
		return invalidError("newest", fmt.Sprint(newest), "is no version", "name the one that programs have, from 1")
	}
	e := o.settings()
	const action = "withdraw"
	return e.write(ctx, o.DB, action, func(tx pgx.Tx) error {
		tag, err := tx.Exec(ctx, e.sql(withdrawSQL), saga, newest, o.Actor, o.Reason, store.EventsConsumer(saga), store.ConsumerVersion)
		if err != nil || tag.RowsAffected() == 1 {
			return err
		}
		var is int
		switch err := tx.QueryRow(ctx, e.sql(`SELECT coalesce((SELECT n.newest FROM {schema}.saga_names n WHERE n.saga = $1), -1)`), saga).Scan(&is); {
		case err != nil:
			return err
		case is < 0:
			return refusedError(action, "no saga %q is installed", saga)
		default:
			return refusedError(action, "the newest version of %q is %d", saga, is)
		}
	})
}

// withdrawSQL raises the epoch, so that an owner that has the version comes to ask.
const withdrawSQL = `
WITH n AS (
  UPDATE {schema}.saga_names SET newest = $2, newest_since = clock_timestamp(), newest_by = $3, newest_why = $4 WHERE saga = $1 AND newest > $2
  RETURNING saga),
g AS (
  UPDATE {schema}.segments g SET owner = '', epoch = g.epoch + 1, expires_at = '-infinity'
    FROM n WHERE g.consumer = $5 AND g.version = $6)
SELECT FROM n`
