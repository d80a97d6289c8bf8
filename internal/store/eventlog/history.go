package eventlog

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// CodeMissing is the SQLSTATE with which require_history reports a detached or dropped table partition.
const CodeMissing = "DB010"

// RequireHistorySQL fails with [CodeMissing] unless the events table covers all used positions in ($1, $2].
const RequireHistorySQL = `SELECT {schema}.require_history($1::bigint, $2::bigint)`

// RequireHistory returns an [*eventstore.HistoryError] unless the events table covers all used positions in (after, upTo].
// Call it after a read in the same transaction, whose lock keeps the table partitions attached.
func RequireHistory(ctx context.Context, db pgsql.DB, schema string, after, upTo int64) error {
	_, err := db.Exec(ctx, pgsql.Expand(RequireHistorySQL, schema), after, upTo)
	return ExplainMissing(err)
}

// RequireMessagesSQL is [RequireHistorySQL] for a read of the outbox, whose rows may refer to events. It skips the part
// that has been cleaned.
const RequireMessagesSQL = `
SELECT {schema}.require_history(greatest($1::bigint, outbox_cleaned), $2::bigint),
       {schema}.require_history(greatest($1::bigint, outbox_cleaned), $2::bigint, 'outbox')
  FROM {schema}.store WHERE singleton`

// RequireMessages is [RequireHistory] for a read of the outbox.
func RequireMessages(ctx context.Context, db pgsql.DB, schema string, after, upTo int64) error {
	_, err := db.Exec(ctx, pgsql.Expand(RequireMessagesSQL, schema), after, upTo)
	return ExplainMissing(err)
}

// RequireAll is [RequireHistory] for the whole log, and for the part of the outbox that has not been cleaned.
func RequireAll(ctx context.Context, db pgsql.DB, schema string) error {
	const sql = `SELECT {schema}.require_history(), {schema}.require_history(outbox_cleaned, log => 'outbox') FROM {schema}.store WHERE singleton`
	_, err := db.Exec(ctx, pgsql.Expand(sql, schema))
	return ExplainMissing(err)
}

// ExplainMissing turns [CodeMissing] into an [*eventstore.HistoryError]. It returns any other error unchanged.
func ExplainMissing(err error) error {
	if pg, ok := errors.AsType[*pgconn.PgError](err); ok && pg.Code == CodeMissing {
		return &eventstore.HistoryError{Reason: pg.Detail, Remedy: pg.Hint}
	}
	return err
}

// MissingVersion is the error for a stream that lacks an event below its head.
func MissingVersion(version int64) error {
	return &eventstore.HistoryError{
		Reason: fmt.Sprintf("version %d of the stream is missing from the events table", version),
		Remedy: restoreRemedy,
	}
}

const restoreRemedy = "run `daybook check`, and restore the missing events from a backup"
