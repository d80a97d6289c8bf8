package pgstore

import (
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/session"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
)

// mapError turns a server error of an append into an error of package eventstore.
func mapError(err error) error {
	pgErr, ok := errors.AsType[*pgconn.PgError](err)
	switch {
	case !ok:
	case pgsql.IsContention(err), pgErr.Code == pgsql.IdleInTransaction, pgsql.IsStalePlan(err): // a retry prepares the statement again
		return fmt.Errorf("%w: %w", eventstore.ErrBusy, session.MarkOutage(err))
	case pgErr.Code == tenantsql.RefusedCode:
		return tenantsql.Explain(err)
	case pgErr.Code == eventlog.CodeTooLarge:
		return &eventstore.InvalidError{
			Field: "transaction", Value: pgErr.Detail, Reason: "exceeds the 20,000 events and 512 MiB that a view applies whole",
			Remedy: "store the events in several transactions",
		}
	case pgErr.Code == "DB005": // refuse_known_key
		return fmt.Errorf("%w: %w", errKnownKey, err)
	case pgErr.Code == "23514" && pgErr.ConstraintName == "" && (pgErr.TableName == "events" || pgErr.TableName == "outbox"):
		return fmt.Errorf("%w: %w", postgres.ErrNoRange, err) // check_violation: no table partition accepts the row
	}
	return session.MarkOutage(err)
}

// resetOnStalePlan replaces the pool's connections if err comes from a stale plan, and reports whether it did. The
// failed statement wrote nothing, so the caller can retry it.
func (s *Store) resetOnStalePlan(err error) bool {
	if !pgsql.IsStalePlan(err) {
		return false
	}
	s.pool.Reset()
	return true
}

// appendError wraps the error of a round trip that included the commit.
func appendError(err error) error {
	if pgsql.Unconfirmed(err) {
		return pgsql.MarkUnconfirmed(err)
	}
	return wrapAppend(err)
}

// wrapAppend wraps the failure of an append that certainly wrote nothing.
func wrapAppend(err error) error { return fmt.Errorf("postgres: append: %w", mapError(err)) }
