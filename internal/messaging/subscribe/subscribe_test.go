package subscribe

import (
	"errors"
	"fmt"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/daybook-go/daybook/internal/worker/report"
)

func TestWithCause(t *testing.T) {
	for _, c := range []struct {
		topic string
		err   error
		want  report.Cause
	}{
		{"orders", errors.New("dial tcp 127.0.0.1:4222: connect: connection refused"), report.BrokerUnreachable},
		{"password-resets", errors.New("connection refused"), report.BrokerUnreachable},
		{"password", errors.New("username or password not allowed"), report.BrokerDenied},
		{"orders", errors.New("ACCESS_REFUSED - access to queue 'orders.stock' refused"), report.BrokerDenied},
		{"orders", errors.New("nats: Authorization Violation"), report.BrokerDenied},
		{"orders", &pgconn.PgError{Code: "42501", Message: "permission denied for table watermill_orders"}, report.BrokerDenied},
		{"orders", &pgconn.PgError{Code: "57P01", Message: "terminating connection"}, report.BrokerUnreachable},
		{"orders", report.Mark(errors.New("the topic is compacted"), report.Other, ""), report.Other},
	} {
		err := WithCause(fmt.Errorf("subscribe to topic %q: %w", c.topic, c.err), c.topic)
		if got, _ := report.Classify(err, report.HandlerError); got != c.want {
			t.Errorf("%v: got %s, want %s", err, got, c.want)
		}
	}
}
