package report

import (
	"context"
	"errors"
	"regexp"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/outage"
	"github.com/daybook-go/daybook/internal/privacy/personal"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// Cause classifies a failure. The values are stored, and a newer release may store others.
type Cause string

// The causes of failures.
const (
	MissingPrivilege    Cause = "missing_privilege" // Object is, for example, "table events"
	MissingObject       Cause = "missing_object"    // a table, column, function or schema does not exist
	DiskFull            Cause = "disk_full"
	ReadOnly            Cause = "read_only"
	DatabaseUnavailable Cause = "database_unavailable" // Object is, for example, "role shop" if the server refuses that login
	Locked              Cause = "locked"               // another transaction holds a lock for too long
	TableMissing        Cause = "table_missing"        // a table that Daybook manages for a projection does not exist
	TableLocked         Cause = "table_locked"         // such a table is locked; Object names it and the other transaction's process
	KeysUnavailable     Cause = "keys_unavailable"     // the keys of personal data have changed or cannot be opened
	BrokerUnreachable   Cause = "broker_unreachable"
	BrokerDenied        Cause = "broker_denied" // the broker refuses the credentials, or access to the topic
	Gap                 Cause = "gap"
	NewerCode           Cause = "newer_code"    // only newer code can continue
	UnknownEvent        Cause = "unknown_event" // the catalog lacks the type of a stored event; Object is that type
	HandlerError        Cause = "handler_error"
	HungHandler         Cause = "hung_handler"
	NoHandler           Cause = "no_handler"
	Panicked            Cause = "panic"
	TooSlow             Cause = "timeout"        // the work has timed out for an unknown reason
	Hanging             Cause = "hanging"        // calls neither return nor time out
	PoolExhausted       Cause = "pool_exhausted" // all connections of the application's pool are in use; Object is its size
	Overloaded          Cause = "overloaded"     // admission control rejects commands
	Conflicts           Cause = "conflicts"      // a command has used up its retries after conflicts
	ViewBehind          Cause = "view_behind"    // a projection does not reach the tokens of its readers; Object is its name
	Other               Cause = "other"
)

// Mark returns an error with the text of err for which [Classify] returns cause and object. It returns nil for nil.
func Mark(err error, cause Cause, object string) error {
	if err == nil {
		return nil
	}
	return markedError{err, cause, object}
}

type markedError struct {
	error
	cause  Cause
	object string
}

func (e markedError) Unwrap() error { return e.error }

// These match the English messages of PostgreSQL, which has no field for the object. In other languages, the object
// stays unknown.
var (
	deniedObject  = regexp.MustCompile(`^(?:permission denied for|must be owner of) (.+)$`)
	missingObject = regexp.MustCompile(`^((?:relation|column|schema) .+) does not exist$`)
)

// Classify returns the cause of err and its object. An error can state them with [Mark]. If the cause is unknown,
// Classify returns fallback.
func Classify(err error, fallback Cause) (cause Cause, object string) {
	if known, ok := errors.AsType[markedError](err); ok {
		return known.cause, known.object
	}
	if outage.Elsewhere(err) { // the worker's own database is in order
		return fallback, ""
	}
	if unknown, ok := errors.AsType[*eventstore.UnknownTypeError](err); ok {
		return UnknownEvent, unknown.Type
	}
	server, fromServer := errors.AsType[*pgconn.PgError](err)
	find := func(pattern *regexp.Regexp) string {
		if fromServer {
			if match := pattern.FindStringSubmatch(server.Message); match != nil {
				return match[1]
			}
		}
		return ""
	}
	switch {
	case pgsql.Is(err, pgsql.InsufficientPrivilege):
		return MissingPrivilege, find(deniedObject)
	case pgsql.Is(err, outage.DiskFull):
		return DiskFull, ""
	case pgsql.Is(err, pgsql.ReadOnlyTransaction):
		return ReadOnly, ""
	case errors.Is(err, eventstore.ErrNewerVersion), pgsql.Is(err, "DB006"):
		return NewerCode, ""
	case errors.Is(err, personal.ErrUnavailable) && !pgsql.IsOutage(err):
		if errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled) { // the caller's time ran out
			return fallback, ""
		}
		return KeysUnavailable, ""
	case fallback == BrokerUnreachable: // a network error then comes from the broker
	case pgsql.IsContention(err):
		return Locked, ""
	case fallback == HandlerError && !fromServer && !errors.Is(err, outage.ErrUnavailable): // the handler may call any service
	case pgsql.IsOutage(err):
		return DatabaseUnavailable, refusedRole(err)
	case pgsql.IsMissing(err), pgsql.Is(err, pgsql.UndefinedColumn):
		return MissingObject, find(missingObject)
	}
	return fallback, ""
}

// roleObject begins the object of a refused login.
const roleObject = "role "

// refusedRole returns the role whose login the server has refused, or "".
func refusedRole(err error) string {
	const invalidAuthorization = "28" // a wrong or expired password, NOLOGIN, or no entry in pg_hba.conf
	connect, ok := errors.AsType[*pgconn.ConnectError](err)
	if !ok || !pgsql.Is(err, invalidAuthorization) {
		return ""
	}
	return roleObject + connect.Config.User
}

// IsRefusedLogin reports whether the server answers, but does not let the role in f.Object log in.
func (f *Failure) IsRefusedLogin() bool {
	return f.Cause == DatabaseUnavailable && strings.HasPrefix(f.Object, roleObject)
}

// RestoreLogin is the remedy for a refused login.
const RestoreLogin = "give the application the role's current password and restart it, or set the previous password again; " +
	"if the password is right, check the role's LOGIN and VALID UNTIL, and pg_hba.conf"

// writeError returns the error that the function write_report has caught.
func writeError(sqlState, message string) error {
	return &pgconn.PgError{Severity: "ERROR", Code: sqlState, Message: message}
}

// RestoreTable is the remedy for [TableMissing]. A table that is created by hand would lack the events before the
// checkpoint.
const RestoreTable = "If it was renamed, rename it back. If it was dropped, do not create it by hand: " +
	"for a view, call App.Migrate, which creates it and replays the log; for another projection, raise its Version"

// Remedy returns the usual repair of a fault of the database, or "" for other causes.
func (c Cause) Remedy() string {
	switch c {
	case MissingPrivilege:
		return "grant the missing privilege to the application's role; `daybook grants --role ROLE` prints those of the store"
	case MissingObject:
		return "run the migrations, or restore the missing object"
	case DiskFull:
		return "free or add disk space on the database server"
	case ReadOnly:
		return "wait for the failover to end, or check default_transaction_read_only"
	case DatabaseUnavailable:
		return "check the database server and the network"
	}
	return ""
}
