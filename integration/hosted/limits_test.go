package hosted

import (
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

func TestTwoDefaultAppsUnderFifteenConnections(t *testing.T) {
	t.Parallel()
	for i, c := range []struct{ limit, sql, maxConnections string }{
		{"the role", "ALTER ROLE owner CONNECTION LIMIT 15", "100"},
		{"the database", "ALTER DATABASE postgres CONNECTION LIMIT 15", "100"},
		{"max_connections", "SELECT", "65"},
	} {
		t.Run(c.limit, func(t *testing.T) {
			if i > 0 {
				testscale.Long(t)
			}
			h := newHost(t, map[string]string{"max_connections": c.maxConnections, "superuser_reserved_connections": "50"})
			h.exec(c.sql)
			h.exec("ALTER ROLE owner SUPERUSER") // a start that meets the limit fails
			first, _ := h.startShop(0)
			second, _ := h.startShop(0)
			h.exec("ALTER ROLE owner NOSUPERUSER")
			h.exec("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'owner'")
			apps := []*daybook.App{first, second}
			want := []string{c.limit + " allows 15", "16 connections (Config.MaxConns) and 4", "lower Config.MaxConns"}

			var refused atomic.Int64
			var rounds int
			livetest.Eventually(t, "Health names the limit", func() bool {
				rounds++
				var callers sync.WaitGroup
				for n := range 32 {
					id := fmt.Sprint(rounds, ".", n)
					callers.Go(func() {
						_, err := apps[n%2].Send(t.Context(), id, apptest.Place{Cents: 1})
						if pgsql.MetLimit(err) {
							refused.Add(1)
							apptest.WantError(t, err, want...)
						} else if err != nil && !errors.Is(err, eventstore.ErrUnavailable) {
							t.Errorf("order %s: %v", id, err)
						}
					})
				}
				callers.Wait()
				return rounds >= 5 && containsAll(apps[rounds%2].Health(t.Context()).Reason, want...)
			})
			livetest.Until(t, h.admin, "the workers ship every order",
				"SELECT sum(CASE type WHEN 'order.placed' THEN 1 WHEN 'order.shipped' THEN -1 END) = 0 FROM daybook.events")
			t.Logf("%d of %d orders were refused", refused.Load(), 32*rounds)
			if !containsAll(h.log.String(), append(want, "the App gets no further connection")...) {
				t.Errorf("the log lacks the limit:\n%s", &h.log)
			}
		})
	}
}

func TestStatusNamesTheLimitThatKeepsWorkersOut(t *testing.T) {
	t.Parallel()
	h := newHost(t, nil)
	h.run("migrate")
	h.exec(`INSERT INTO daybook.consumers (consumer, version, kind, since) VALUES ('relay', 1, 'relay', now() - interval '1 day');
INSERT INTO daybook.segments (consumer, version, segment, first_partition, last_partition, expires_at) VALUES ('relay', 1, 0, 0, 63, now() - interval '1 hour')`)
	livetest.Exec(t, h.connect(h.url(h.server), 1), "SELECT")
	h.exec("ALTER ROLE owner CONNECTION LIMIT 1")
	h.run("status --database "+h.server.URL(), "Role owner allows 1 connections", "lower Config.MaxConns")
	if out, err := h.try("status"); err == nil || !containsAll(out, "too many connections", "lower Config.MaxConns") {
		t.Errorf("got %v:\n%s", err, out)
	}
}
