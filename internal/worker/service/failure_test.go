package service_test

import (
	"context"
	"errors"
	"io"
	"net"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/privacy/personal"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/service"
)

type unsent struct{}

func (unsent) Error() string     { return "the connection is busy" }
func (unsent) SafeToRetry() bool { return true }

// The workers differ in the errors that they wait for. Each row lists the questions that are true for its error.
func TestWorkersClassifyFailures(t *testing.T) {
	t.Parallel()
	questions := []struct {
		name string
		ask  func(error) bool
	}{
		{"outage", pgsql.IsOutage}, {"transient", pgsql.IsTransient}, {"unavailable", service.Unavailable}, {"down", service.Down},
		{"postpones", service.Postpones}, {"marked", service.Marked}, {"aborted", service.Aborted},
	}
	state := func(code string) error { return &pgconn.PgError{Code: code} }
	for _, c := range []struct {
		name string
		err  error
		want string
	}{
		{"ordinary", errors.New("no stock"), ""},
		{"constraint", state("23505"), ""},
		{"shutdown", state("57P01"), "outage transient unavailable down postpones aborted"},
		{"disk full", state("53100"), "outage transient unavailable down postpones aborted"},
		{"read-only", state("25006"), "outage transient unavailable down postpones aborted"},
		{"deadlock", state("40P01"), "transient unavailable postpones aborted"},
		{"lock timeout", state("55P03"), "transient unavailable postpones aborted"},
		{"statement timeout", state("57014"), "aborted"},
		{"idle transaction", state("25P03"), "aborted"},
		{"unknown completion", state("40003"), "aborted"},
		{"newer schema", state("DB006"), "unavailable down postpones"},
		{"no connection", &pgconn.ConnectError{}, "outage unavailable down postpones"},
		{"network", &net.OpError{Op: "read", Err: io.ErrClosedPipe}, "outage unavailable down postpones"},
		{"end of input", io.ErrUnexpectedEOF, "outage unavailable down postpones"},
		{"not sent", unsent{}, "unavailable down postpones"},
		{"deadline", context.DeadlineExceeded, "unavailable down"},
		{"cancelled", context.Canceled, ""},
		{"cancelled before sending", errors.Join(unsent{}, context.Canceled), "unavailable down"},
		{"marked", eventstore.ErrUnavailable, "outage unavailable down postpones marked"},
		{"marked lock timeout", pgsql.MarkOwn(state("55P03")), "outage transient unavailable postpones marked aborted"},
		{"marked statement timeout", pgsql.MarkOwn(state("57014")), "outage unavailable down postpones marked aborted"},
		{"busy", eventstore.ErrBusy, "unavailable postpones"},
		{"unconfirmed", eventstore.ErrUnconfirmed, "unavailable postpones"},
		{"busy by a constraint", errors.Join(eventstore.ErrBusy, state("23505")), "postpones"},
		{"busy by a shutdown", errors.Join(eventstore.ErrBusy, state("57P01")), "outage transient unavailable postpones aborted"},
		{"busy until the deadline", errors.Join(eventstore.ErrBusy, context.DeadlineExceeded), "unavailable postpones"},
		{"keys", personal.ErrUnavailable, "unavailable down postpones marked"},
		{"keys without a privilege", errors.Join(personal.ErrUnavailable, state("42501")), "marked"},
		{"keys until the deadline", errors.Join(personal.ErrUnavailable, context.DeadlineExceeded), "unavailable down marked"},
		{"newer schema after the deadline", errors.Join(state("DB006"), context.DeadlineExceeded), "unavailable down"},
	} {
		var got []string
		for _, q := range questions {
			if q.ask(errors.Join(c.err)) { // wrapped, as workers see it
				got = append(got, q.name)
			}
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("%s: got %q, want %q", c.name, strings.Join(got, " "), c.want)
		}
	}
}
