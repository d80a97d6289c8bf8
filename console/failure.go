package console

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// failure is an error that is explained to the user.
type failure struct {
	status      int
	Title, Text string
	Cause       error  // may be nil
	field       string // the name of the invalid input, if any
}

func (f *failure) Error() string { return f.Text }

// Detail returns the cause without repeated lines. pgx reports each address twice: with TLS and without.
func (f *failure) Detail() string {
	if f.Cause == nil {
		return ""
	}
	lines := strings.Split(strings.ReplaceAll(f.Cause.Error(), "\n\t", "\n"), "\n")
	return strings.Join(slices.Compact(lines), "\n")
}

func notFound(format string, args ...any) error {
	return &failure{status: http.StatusNotFound, Title: "Not found", Text: fmt.Sprintf(format, args...)}
}

func badRequest(format string, args ...any) error {
	return &failure{status: http.StatusBadRequest, Title: "Invalid request", Text: fmt.Sprintf(format, args...)}
}

func conflict(format string, args ...any) error {
	return &failure{status: http.StatusConflict, Title: "Action not available", Text: fmt.Sprintf(format, args...)}
}

func forbidden(text string) error {
	return &failure{status: http.StatusForbidden, Title: "Access denied", Text: text}
}

func unavailable(title, text string, cause error) *failure {
	return &failure{status: http.StatusServiceUnavailable, Title: title, Text: text, Cause: cause}
}

// classify returns the explanation of err, with status 500 if its cause is unknown.
func classify(err error) *failure {
	if f, ok := errors.AsType[*failure](err); ok {
		return f
	}
	if e, ok := errors.AsType[*eventstore.InvalidError](err); ok {
		return classify(badRequest("The value %.100q of %s %s: %s.", e.Value, e.Field, e.Reason, e.Remedy))
	}
	schema, _ := errors.AsType[*postgres.SchemaError](err)
	switch {
	case schema != nil && schema.Have == 0:
		return unavailable("No event store in this database", "Check the database URL and the schema name. To create the store, run `daybook migrate` or call App.Migrate.", err)
	case schema != nil && schema.Have > schema.Want:
		return unavailable("The schema is newer than this console", "Use the Daybook release that migrated the database.", err)
	case schema != nil, pgsql.IsMissing(err):
		return unavailable("The schema needs a migration", "Run `daybook migrate` or call App.Migrate.", err)
	case pgsql.Is(err, pgsql.InsufficientPrivilege):
		return unavailable("The database role lacks a privilege", "Apply the output of `daybook grants` as the schema's owner. Repeat this after each migration. "+
			"Rebuilds also need USAGE on the schema of the read models.", err)
	case errors.Is(err, postgres.ErrStandby), pgsql.Is(err, pgsql.ReadOnlyTransaction):
		return unavailable("The database is read-only", "Connect to the primary server, or wait for the failover to finish.", err)
	case errors.As(err, new(*eventstore.HistoryError)):
		return unavailable("The database was restored or copied", "Run `daybook epoch` to see the next step.", err)
	case !errors.As(err, new(*pgconn.ConnectError)) && (errors.Is(err, context.DeadlineExceeded) || pgsql.Is(err, pgsql.QueryCanceled) || pgsql.IsContention(err)):
		return unavailable("The database did not answer in time", "Look for a long transaction or a lock in pg_stat_activity, or narrow the filter.", err)
	case errors.As(err, new(*pgconn.ConnectError)), errors.As(err, new(net.Error)), pgsql.IsTransient(err), errors.Is(err, io.ErrUnexpectedEOF), errors.Is(err, pgconn.ErrConnClosed):
		return unavailable("The database is unavailable", "Check that PostgreSQL is running and accepts connections from this process.", err)
	}
	return &failure{status: http.StatusInternalServerError, Title: "The page could not be loaded", Text: "The console met an unexpected error.", Cause: err}
}

// errorPage explains err. The page of a temporary failure refreshes itself until the cause is gone.
func (c *Console) errorPage(r *request, err error) page {
	f := classify(err)
	if f.Cause != nil && c.lifetime.Err() != nil {
		f = unavailable("The console has stopped", "Its process is shutting down.", nil)
	}
	if f.status == http.StatusInternalServerError && r.http.Context().Err() == nil {
		c.logger.Error("console: request failed", "page", r.name, "error", err)
	}
	if f.status == http.StatusInternalServerError && !r.user.Payloads { // an unknown error can quote what the page has read
		f.Cause = errors.New(strings.TrimSuffix(hiddenError, "."))
	}
	return page{Template: "failure", Title: f.Title, Data: f, Static: f.status != http.StatusServiceUnavailable, status: f.status}
}
