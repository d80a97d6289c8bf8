package postgres

import (
	"cmp"
	"errors"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/pg/outage"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/sentinel"
)

// ErrStandby: the server is a standby. It has no locks of writers, so the head of the log cannot be known there and a
// reader would lose events. Connect to the primary.
var ErrStandby = sentinel.ErrStandby

// ErrPooler: the connection goes through a pooler. Set [Config.TransactionPooler] or [Config.SessionPooler], or connect directly.
var ErrPooler = errors.New("postgres: the connection goes through a pooler: set Config.TransactionPooler, or connect directly")

// ErrNoRange: the log has come to a position that no range of the tables holds, and Append could not add one. Nothing
// was written. Call the function ensure_ranges of the store's schema, and keep [Store.Run] running, which does so in
// time. In a transaction of the caller's ([Store.WithTx]) it only means: run the transaction again. The first
// such transaction after a failover can get it too, until the position sequence has been advanced.
var ErrNoRange = sentinel.ErrNoRange

// SchemaError: the schema is older than this release needs (or newer than it knows). Run `daybook migrate`. Have is 0 when
// there is no store at all, which may also mean the wrong database.
type SchemaError struct {
	Schema     string
	Have, Want int
}

// Error names both versions and the command that helps.
func (e *SchemaError) Error() string {
	if e.Have == 0 {
		return fmt.Sprintf("postgres: no Daybook store in schema %q of this database: run `daybook migrate` or call postgres.Migrate, or check the URL", e.Schema)
	}
	if e.Have > e.Want {
		return fmt.Sprintf("postgres: schema %q is at version %d, newer than the %d of this release: deploy a newer release", e.Schema, e.Have, e.Want)
	}
	return fmt.Sprintf("postgres: schema %q is at version %d, this release needs %d: run `daybook migrate`", e.Schema, e.Have, e.Want)
}

// mapError turns a server error of an append into an error of package eventstore.
func mapError(err error) error {
	pgErr, ok := errors.AsType[*pgconn.PgError](err)
	switch {
	case !ok:
	case pgsql.IsContention(err), pgErr.Code == pgsql.IdleInTransaction, stalePlan(err): // a retry prepares the statement again
		return fmt.Errorf("%w: %w", eventstore.ErrBusy, markOutage(err))
	case pgErr.Code == "DB005": // refuse_known_key
		return fmt.Errorf("%w: %w", errKnownKey, err)
	case pgErr.Code == "23514" && pgErr.ConstraintName == "" && (pgErr.TableName == "events" || pgErr.TableName == "outbox"):
		return fmt.Errorf("%w: %w", ErrNoRange, err) // check_violation: no partition takes the row
	}
	return markOutage(err)
}

// markOutage makes an error of the store's own statements match [eventstore.ErrUnavailable] if it is an outage,
// a statement timeout or a lock timeout.
func markOutage(err error) error {
	if errors.Is(err, ErrStandby) { // a failover is in progress
		return outage.Mark(err)
	}
	return pgsql.MarkOwn(err)
}

// stalePlan reports whether a statement that was prepared earlier no longer fits, because a migration has changed the
// type of a column meanwhile.
func stalePlan(err error) bool {
	var pgErr *pgconn.PgError
	return errors.As(err, &pgErr) && pgErr.Code == "0A000" && pgErr.Routine == "RevalidateCachedQuery"
}

// renewed reports whether err comes from a stale plan; then the connections have been replaced, and what failed, and
// wrote nothing, can be run again.
func (s *Store) renewed(err error) bool {
	if !stalePlan(err) {
		return false
	}
	s.pool.Reset()
	return true
}

// unconfirmed reports whether the connection was lost at a point at which a commit may have happened.
func unconfirmed(err error) bool {
	if pgconn.SafeToRetry(err) || pgsql.Is(err, pgsql.IdleInTransaction) { // the latter ends the transaction before any COMMIT
		return false
	}
	if _, ok := errors.AsType[*pgconn.PgError](err); ok {
		return !rolledBack(err)
	}
	var connectErr *pgconn.ConnectError
	return !errors.As(err, &connectErr)
}

// rolledBack reports whether the server aborted the transaction. Class 08 may come from a pooler that lost the server.
func rolledBack(err error) bool {
	pgErr, ok := errors.AsType[*pgconn.PgError](err)
	return ok && cmp.Or(pgErr.SeverityUnlocalized, pgErr.Severity) == "ERROR" && !strings.HasPrefix(pgErr.Code, "08")
}

// appendError wraps the failure of an append that ran in a transaction of its own.
func appendError(err error) error {
	if unconfirmed(err) {
		return fmt.Errorf("%w: %w", eventstore.ErrUnconfirmed, markOutage(err))
	}
	return wrapAppend(err)
}

// wrapAppend wraps the failure of an append that certainly wrote nothing.
func wrapAppend(err error) error { return fmt.Errorf("postgres: append: %w", mapError(err)) }
