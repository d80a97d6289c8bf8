package sqlqueue

import (
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/integration/brokertest"
	"github.com/daybook-go/daybook/integration/internal/adaptertest"
	"github.com/daybook-go/daybook/outbox/sqlqueue"
)

func TestClassify(t *testing.T) {
	t.Parallel()
	existingTables := adaptertest.With(sqlqueue.New, sqlqueue.Config{NoCreate: true})
	s := serve(t)
	for _, topic := range []string{"plain", "checked"} {
		makeTables(t, s.Address(), topic)
	}
	pool, err := pgxpool.New(t.Context(), s.Address())
	if err != nil {
		t.Fatal(err)
	}
	defer pool.Close()
	if _, err := pool.Exec(t.Context(), `ALTER TABLE watermill_checked ADD CHECK (octet_length(payload) < 1000)`); err != nil {
		t.Fatal(err)
	}
	p := existingTables.Broker(t, s.Address())
	brokertest.Taken(t, p, "plain", brokertest.Message(5000))
	brokertest.Refused(t, p, "checked", brokertest.Message(5000), "23514", p.Classify, eventstore.Permanent)
	long := brokertest.Message(10)
	long.UUID = strings.Repeat("x", 100)
	brokertest.Refused(t, p, "plain", long, "22001", p.Classify, eventstore.Permanent)
	brokertest.Refused(t, p, "missing", brokertest.Message(10), "42P01", p.Classify, eventstore.Permanent)
	brokertest.Refused(t, p, "two words", brokertest.Message(10), "42P01", p.Classify, eventstore.Permanent)

	misconfigured := pool.Config().ConnConfig
	misconfigured.RuntimeParams["statement_timeout"] = "soon"
	_, refused := pgx.ConnectConfig(t.Context(), misconfigured)
	for _, err := range []error{refused, &pgconn.PgError{Code: "54000", Routine: "GetNewTransactionId"}} {
		if got := p.Classify(err); err == nil || got != eventstore.Environment {
			t.Errorf("%v is %s", err, got)
		}
	}

	if _, err := pool.Exec(t.Context(), `ALTER DATABASE postgres SET default_transaction_read_only = on`); err != nil {
		t.Fatal(err)
	}
	later := existingTables.Broker(t, s.Address())
	brokertest.Refused(t, later, "plain", brokertest.Message(10), "25006", p.Classify, eventstore.Environment)
	if err := s.Kill(); err != nil {
		t.Fatal(err)
	}
	brokertest.Refused(t, p, "plain", brokertest.Message(10), "", p.Classify, eventstore.Environment) // the open connection breaks
	brokertest.Refused(t, p, "plain", brokertest.Message(10), "", p.Classify, eventstore.Environment) // a new connection is refused
}
