package postgres

import (
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/sentinel"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/session"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
)

// ErrStandby means that the server is a standby. A standby cannot see the writers' locks, so readers could not compute
// the safe head and would lose events. Connect to the primary.
var ErrStandby = sentinel.ErrStandby

// ErrPooler means that the connection goes through a pooler that [Config] does not declare. Set
// [Config.TransactionPooler] or [Config.SessionPooler], or connect directly.
var ErrPooler = errors.New("postgres: the connection goes through a pooler: set Config.TransactionPooler, or connect directly")

// ErrNoRange means that no table partition covers the next position, and Append could not add one. Nothing was written.
// Call the SQL function ensure_ranges in the store's schema, and keep [Store.Run] running, which adds partitions in
// advance.
//
// In a daybook.Tx, it is enough to retry the transaction. Such transactions can also get
// ErrNoRange after a failover, until the position sequence has been advanced.
var ErrNoRange = sentinel.ErrNoRange

// SchemaError reports that the schema is too old or too new for this release. For an old schema, run `daybook migrate`.
// For a new one, deploy a newer release. Have is 0 if there is no store, which may mean that the database is the wrong
// one.
type SchemaError struct {
	Schema     string
	Have, Want int
}

// Error names both versions and the remedy.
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
		return fmt.Errorf("%w: %w", ErrNoRange, err) // check_violation: no table partition accepts the row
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
