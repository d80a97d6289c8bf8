package procedures

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgserver"
)

func TestUpgradeByLogicalReplication(t *testing.T) {
	t.Parallel()
	from := newSite(t, pgserver.Options{Settings: map[string]string{"wal_level": "logical"}})
	// By default, the subscriber waits for seconds before it starts another worker.
	to := newSite(t, pgserver.Options{Binaries: postgres18(t), Settings: map[string]string{"wal_retrieve_retry_interval": "50ms"}})
	steps := codeBlocks(t, "postgresql.md", "By logical replication", 4)
	env := []string{"OLD=" + from.url(""), "NEW=" + to.url("")}
	acme := daybook.WithTenant(t.Context(), "acme")

	from.install()
	// A table partition must not keep this grant, which its parent lacks.
	livetest.Exec(t, from.admin, "ALTER DEFAULT PRIVILEGES FOR ROLE owner IN SCHEMA daybook GRANT DELETE ON TABLES TO PUBLIC")
	app, stopApp := from.run("owner", 1)
	from.place(app, "doomed")
	livetest.Check(t, apptest.WaitIdle(t, app))
	stopOrders := placeOrders(acme, t, app)

	to.shell(steps[0], env...)
	from.skipPositions()
	to.shell(steps[1], env...)

	// Each of these changes or replaces tables in a way that PostgreSQL does not replicate.
	from.skipPositions()
	_, err := app.DeleteStream(acme, apptest.OrderType.Stream("doomed"), "support", "ticket 7")
	livetest.Check(t, err)
	from.shell("daybook projection rebuild order_status; daybook projection rebuild sales", "DAYBOOK_DATABASE_URL="+from.url("owner"))
	for range 2 {
		livetest.Until(t, from.admin, "a part of outcomes is emptied", "SELECT daybook.turn_outcomes('1 second', since + '1 hour') FROM daybook.outcome_turn")
	}
	_, err = app.Enqueue(acme, "queued", apptest.Place{Cents: 500})
	livetest.Check(t, err)
	from.truncateOutbox()
	if out, _ := from.try(`psql "$OLD" -c "INSERT INTO daybook.migrations (version) VALUES (9999)"`, env...); !strings.Contains(out, "DROP PUBLICATION daybook_move") {
		t.Errorf("a migration during the move: got %s, want a refusal", out)
	}

	orders := stopOrders() + 1 // the queued one
	livetest.Check(t, apptest.WaitIdle(t, app))
	stopApp()
	to.shell(steps[2], env...)
	to.shell(steps[3], env...)

	want, got := from.contents(), to.contents()
	for _, line := range want {
		if !slices.Contains(got, line) {
			t.Errorf("only the old server has %s", line)
		}
	}
	for _, line := range got {
		if !slices.Contains(want, line) {
			t.Errorf("only the new server has %s", line)
		}
	}
	if n := livetest.QueryValue[int](t, to.admin, "SELECT count(*) FROM readmodels.history WHERE aggregate_id = 'doomed'"); n != 0 {
		t.Errorf("the event table has %d rows of the deleted stream", n)
	}
	to.serve("after", orders+1)
	to.wantOldSetupToStayBehind()
}

// placeOrders places up to 300 orders in the background. stop returns their number.
func placeOrders(ctx context.Context, t *testing.T, app *daybook.App) (stop func() int) {
	var placed int
	end := livetest.Start(t, func(running context.Context) error {
		pace := time.NewTicker(100 * time.Millisecond)
		defer pace.Stop()
		for ; placed < 300 && running.Err() == nil; <-pace.C {
			id := fmt.Sprint(placed)
			if _, err := app.Send(context.WithoutCancel(ctx), id, apptest.Place{Cents: 500}, bus.WithKey(id)); err != nil {
				return err
			}
			placed++
		}
		return nil
	})
	return func() int {
		end()
		return placed
	}
}

// skipPositions moves the log on to new table partitions, as a long copy would.
func (s site) skipPositions() {
	livetest.Exec(s.t, s.admin, "SELECT daybook.ensure_ranges(4)")
	livetest.Exec(s.t, s.admin, "SELECT setval('daybook.log_position', nextval('daybook.log_position') + 3 * 4096)")
}

// truncateOutbox lets cleaning remove a message by TRUNCATE. The App may already have deleted the real ones row by row.
func (s site) truncateOutbox() {
	clean := func() bool {
		livetest.Exec(s.t, s.admin, "SELECT daybook.raise_cleaned('0')")
		livetest.Exec(s.t, s.admin, "SELECT daybook.drop_cleaned(0)")
		return livetest.QueryValue[bool](s.t, s.admin, "SELECT outbox_emptied FROM daybook.ranges WHERE first_position = 1")
	}
	livetest.Eventually(s.t, "cleaning passes the first table partition", clean)
	livetest.Exec(s.t, s.admin, `
INSERT INTO daybook.outbox (first_position, last_position, partition, topic, key, data) VALUES (1, 1, 0, 'old', 'old', '');
UPDATE daybook.ranges SET outbox_emptied = false WHERE first_position = 1`)
	livetest.Eventually(s.t, "cleaning empties it again", clean)
}

// contents describes every table, view and sequence: its owner, privileges, triggers and rows. It leaves out what
// daybook epoch changes, and the privileges of the owner, which depend on the version of PostgreSQL.
func (s site) contents() []string {
	return livetest.QueryColumn[string](s.t, s.admin, `
SELECT concat_ws(' ', c.oid::regclass, c.relowner::regrole, c.relrowsecurity,
         ARRAY(SELECT a.grantee::regrole || ' ' || a.privilege_type FROM aclexplode(coalesce(c.relacl, acldefault('r', c.relowner))) a
                WHERE a.grantee <> c.relowner ORDER BY 1),
         ARRAY(SELECT tgname FROM pg_trigger WHERE tgrelid = c.oid AND NOT tgisinternal AND tgname <> 'refuse_migration' ORDER BY 1),
         CASE WHEN c.relkind = 'S' THEN pg_sequence_last_value(c.oid)::text
              WHEN c.relkind = 'r' AND c.relname <> 'store' THEN (xpath('string(//sum)', query_to_xml(format(
                'SELECT count(*) || '' rows '' || md5(string_agg(t::text, '''' ORDER BY t::text)) AS sum FROM %s t', c.oid::regclass), false, true, '')))[1]::text END)
  FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
 WHERE c.relkind IN ('r', 'p', 'v', 'S') AND n.nspname !~ '^(pg_|information_schema)'`)
}
