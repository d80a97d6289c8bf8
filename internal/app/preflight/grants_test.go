package preflight

import (
	"context"
	"strings"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
)

// openBroker reports an open grant for its first topic.
type openBroker struct{ message.Publisher }

func (openBroker) OpenGrants(_ context.Context, topics []string) ([]Finding, error) {
	return []Finding{{Code: "open-grant", Subject: topics[0]}}, nil
}

// Roles belong to the whole server, so integration/sqlqueue tests those of a web API.
func testGrants(f *fixture) {
	f.Pool = pgtest.New(f)
	f.exec("CREATE SCHEMA IF NOT EXISTS readmodels; ALTER DEFAULT PRIVILEGES IN SCHEMA readmodels GRANT SELECT ON TABLES TO PUBLIC")
	c := f.install(orders, totals)
	f.passes(c, "open tables", "open queues") // the schema is closed
	f.exec("GRANT USAGE ON SCHEMA readmodels TO PUBLIC")
	f.raises(c, "open tables", "open-grant:totals")

	in := c.input(f.Target)
	found, err := openTableFindings(f.Context(), in)
	livetest.Check(f, err)
	f.exec(strings.TrimPrefix(found[0].Remedy, "as the owner, run "))
	f.exec("GRANT SELECT ON readmodels.totals TO PUBLIC") // on purpose
	f.passes(c, "open tables")

	f.raises(f.release(func(r *Release) {
		r.Program.Topics = []string{"audit", "orders"}
		r.Program.Brokers.Add("audit", struct{ message.Publisher }{})
		r.Program.Brokers.Add("orders", openBroker{})
	}), "open queues", "open-grant:orders")

	testRoleGrants(f, c)
}

func testRoleGrants(f *fixture, c *Checker) {
	const row = "grants of the role"
	api := f.release(func(r *Release) { r.RunsSagas, r.RunsMessaging = false, false })
	owner := f.Pool
	f.passes(c, row, "lost grants")
	f.Pool = livetest.RuntimeRole(f, owner, "daybook")
	role := livetest.QueryValue[string](f, f.Pool, "SELECT quote_ident(current_user)")
	f.passes(c, row)

	livetest.Exec(f, owner, "REVOKE ALL ON daybook.discards FROM "+role)
	f.raises(c, row, "daybook grants --role 'Run-time")
	f.raises(api, row, "discards")
	livetest.Check(f, c.release.findingStore(owner).RecordStart(f.Context()))
	f.passes(c, row) // it has started before
	f.raises(c, "lost grants", "grants-missing:Run-time")
	c = f.release(totals)

	livetest.Exec(f, owner, "REVOKE INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA daybook FROM "+role)
	f.raises(c, row, "GRANT INSERT ON TABLE \"daybook\".events")
	f.passes(api, row)
	f.raises(f.release(func(r *Release) { r.RunsProjections, r.RunsSagas, r.RunsMessaging = true, false, false }), row, "GRANT ")
}
