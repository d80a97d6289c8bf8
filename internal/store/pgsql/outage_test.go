package pgsql_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

func TestMarkOutage(t *testing.T) {
	outages := []error{
		io.ErrUnexpectedEOF, pgconn.ErrConnClosed, &net.OpError{Op: "read", Err: errors.New("connection reset")},
		&pgconn.PgError{Code: "54000", Routine: "GetNewTransactionId"}, &pgconn.PgError{Code: "0A000", Routine: "call_bool_check_hook"},
	}
	for _, code := range []string{"08006", "08P01", "25006", "53100", "53200", "53300", "57P01", "57P03", "58030", "XX001"} {
		outages = append(outages, &pgconn.PgError{Code: code})
	}
	for _, cause := range outages {
		err := fmt.Errorf("write: %w", cause)
		marked := pgsql.MarkOutage(err)
		if !errors.Is(marked, eventstore.ErrUnavailable) || !errors.Is(marked, cause) || marked.Error() != err.Error() {
			t.Errorf("%v: got %v, want the same error, marked", cause, marked)
		}
	}

	others := []error{nil, context.Canceled, context.DeadlineExceeded, pgx.ErrNoRows, &pgconn.PgError{Code: "08P01", Routine: "pq_getmsgend"}}
	for _, code := range []string{"22012", "23505", "40P01", "42601", "53400", "54000", "57014", "XX000"} {
		others = append(others, &pgconn.PgError{Code: code})
	}
	for _, err := range others {
		if errors.Is(pgsql.MarkOutage(err), eventstore.ErrUnavailable) {
			t.Errorf("%v is marked as an outage", err)
		}
	}
}
