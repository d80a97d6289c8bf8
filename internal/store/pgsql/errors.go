package pgsql

import (
	"cmp"
	"context"
	"errors"
	"io"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/daybook-go/daybook/internal/base/outage"
)

// SQLSTATE codes that several packages test for.
const (
	ReadOnlyTransaction   = "25006"
	InFailedTransaction   = "25P02"
	IdleInTransaction     = "25P03"
	SerializationFailure  = "40001"
	Deadlock              = "40P01"
	InsufficientPrivilege = "42501"
	UndefinedColumn       = "42703"
	LockNotAvailable      = "55P03"
	QueryCanceled         = "57014"
)

// Is reports whether err wraps a server error with one of the codes. A prefix such as "08" matches its whole class.
func Is(err error, codes ...string) bool {
	pgErr, ok := errors.AsType[*pgconn.PgError](err)
	return ok && slices.ContainsFunc(codes, func(code string) bool { return strings.HasPrefix(Code(pgErr), code) })
}

// IsMissing reports whether a table or its schema does not exist.
func IsMissing(err error) bool { return Is(err, "42P01", "3F000") }

// IsRefusal reports whether the server does not support, permit or have something that a statement uses. Aurora refuses
// the functions of the write-ahead log with 55000.
func IsRefusal(err error) bool {
	return Is(err, "0A000", InsufficientPrivilege, "42883", "42P01", "55000")
}

// IsContention reports a serialization failure, a deadlock or a lock timeout. A new transaction may succeed.
func IsContention(err error) bool { return Is(err, SerializationFailure, Deadlock, LockNotAvailable) }

// IsTransient reports a server error that the statement did not cause: contention or an outage.
func IsTransient(err error) bool {
	server, ok := errors.AsType[*pgconn.PgError](err)
	return ok && (IsContention(server) || IsOutage(server))
}

// RolledBack reports whether the server aborted the transaction. Class 08 may come from a pooler that lost the server.
func RolledBack(err error) bool {
	pgErr, ok := errors.AsType[*pgconn.PgError](err)
	return ok && cmp.Or(pgErr.SeverityUnlocalized, pgErr.Severity) == "ERROR" && !strings.HasPrefix(pgErr.Code, "08")
}

// Code returns the SQLSTATE by which to classify err. It differs from err.Code where the server's code hides the cause.
func Code(err *pgconn.PgError) string {
	switch {
	case err.Code == "08P01" && err.Routine == "pq_getmsgend":
		// In simple_protocol mode, a NUL byte in an argument ends the query text early. The connection is healthy.
		return "22021" // character_not_in_repertoire, as in the other modes
	case err.Code == "0A000" && err.Routine == "call_bool_check_hook":
		// A standby rejects BEGIN READ WRITE.
		return ReadOnlyTransaction
	case err.Code == "54000" && (err.Routine == "GetNewTransactionId" || err.Routine == "GetNewMultiXactId"):
		// The server rejects all writes until a vacuum has prevented a wraparound.
		return "53000" // insufficient_resources
	}
	return err.Code
}

// IsOutage reports whether err, returned by the driver, means that the database is unreachable or cannot work: see
// [outage.IsState]. Contention and the end of the caller's context are not outages.
func IsOutage(err error) bool {
	if _, connecting := errors.AsType[*pgconn.ConnectError](err); connecting || errors.Is(err, outage.ErrUnavailable) {
		return true
	}
	if server, ok := errors.AsType[*pgconn.PgError](err); ok {
		return outage.IsState(Code(server))
	}
	if errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded) {
		return false
	}
	return outage.Suspected(err) || errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, pgconn.ErrConnClosed)
}

// MarkOutage makes err match eventstore.ErrUnavailable if it is an outage. err must come from the store's database.
func MarkOutage(err error) error {
	if err == nil || !IsOutage(err) {
		return err
	}
	return outage.Mark(explainLimit(err))
}

// MarkOwn is [MarkOutage] for an error of Daybook's own SQL. Those statements are short, so a statement or lock timeout
// means that the database is blocked, and counts as an outage.
func MarkOwn(err error) error {
	switch {
	case Is(err, QueryCanceled, LockNotAvailable):
		return outage.Mark(err)
	case errors.Is(err, context.DeadlineExceeded):
		err = outage.MarkInterrupted(err)
	}
	return MarkOutage(err)
}
