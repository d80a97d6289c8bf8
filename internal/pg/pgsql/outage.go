package pgsql

import (
	"context"
	"errors"
	"io"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/daybook-go/daybook/internal/pg/outage"
)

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
	return outage.Mark(err)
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
