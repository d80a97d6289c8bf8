package preflight

import (
	"context"
	"strings"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/daybook-go/daybook/eventstore"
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
	now := time.Now()
	follower := newGrantFollower(found, now)
	if c.grantsChanged(f.Context(), in, follower, now.Add(grantPoll)) {
		f.Error("the grants count as changed before the remedy")
	}
	f.exec(strings.TrimPrefix(found[0].Remedy, "as the owner, run "))
	if !c.grantsChanged(f.Context(), in, follower, now.Add(2*grantPoll)) {
		f.Error("the remedy is not noticed")
	}
	f.exec("GRANT SELECT ON readmodels.totals TO PUBLIC") // on purpose
	f.passes(c, "open tables")

	f.raises(f.release(func(r *Release) {
		r.Program.Broker = openBroker{}
		r.Program.Routes = []eventstore.Route{{Topic: "orders"}}
	}), "open queues", "open-grant:orders")
}
