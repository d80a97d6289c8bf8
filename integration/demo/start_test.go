//go:build unix

package demo

import (
	"fmt"
	"net"
	"net/http"
	"os"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore/postgres/postgrestest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/saga/admin"
)

// awaitProblems waits until the demo has its stuck order and its dead letter.
func (p *process) awaitProblems(t *testing.T, db *pgxpool.Pool) {
	t.Helper()
	eventually(t, func() error {
		order, err := admin.Explain(t.Context(), db, "checkout", "812", admin.InSchema(p.schema))
		letters := livetest.QueryValue[int](t, db, "SELECT count(*) FROM "+p.schema+".letters")
		if err == nil && (order.Reason != "dead_letter" || letters != 1) {
			err = fmt.Errorf("%d dead letters and %q, want one and a stuck order", letters, order.Text)
		}
		return err
	})
}

func TestStartAgain(t *testing.T) {
	db := postgrestest.Empty(t)
	first := startOn(t, postgrestest.URL(db), "-orders", "0")
	first.awaitProblems(t, db)

	_, busyPort, err := net.SplitHostPort(first.address)
	check(t, err)
	second := startOn(t, first.database, "-port", busyPort)
	if second.address == first.address || second.schema == first.schema {
		t.Fatalf("two demos share %s or %s", first.address, first.schema)
	}
	second.awaitProblems(t, db)
	check(t, second.stop(os.Interrupt))
	check(t, first.stop(os.Interrupt))

	// PostgreSQL releases the schema's lock shortly after the process exits.
	livetest.Until(t, db, "the locks are released", `SELECT count(*) = 0 FROM pg_locks l JOIN pg_database d ON d.oid = l.database
		WHERE locktype = 'advisory' AND datname = current_database()`)
	const firstEventSQL = "SELECT min(recorded_at)::text FROM daybook_demo.events"
	before := livetest.QueryValue[string](t, db, firstEventSQL)
	startOn(t, first.database, "-orders", "0").awaitProblems(t, db)
	if livetest.QueryValue[string](t, db, firstEventSQL) == before {
		t.Error("the restarted demo did not reset its schema")
	}
}

func TestHostCheck(t *testing.T) {
	demo := startDemo(t, "-orders", "0", "-roles", "api")
	for _, path := range []string{demo.console, "/metrics", "/ops/"} {
		for host, want := range map[string]int{demo.address: http.StatusOK, "localhost": http.StatusOK, "example.test": http.StatusForbidden} {
			if path == "/ops/" { // it lacks the token
				want = http.StatusForbidden
			}
			request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, demo.url+path, nil)
			check(t, err)
			request.Host = host
			response, err := http.DefaultClient.Do(request)
			check(t, err)
			check(t, response.Body.Close())
			if response.StatusCode != want {
				t.Errorf("%s with Host %s: status %d, want %d", path, host, response.StatusCode, want)
			}
		}
	}
}
