package lease

import (
	"testing"
	"time"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/worker/registry"
	"github.com/daybook-go/daybook/internal/worker/service"
)

func TestTakeCountsRestartsWithoutProgress(t *testing.T) {
	t.Parallel()
	db := pgtest.New(t)
	claim := registry.Lease{Ref: registry.Ref{Store: "daybook", Name: "ledger", Version: 1}, Duration: time.Minute}
	livetest.Check(t, registry.Register(t.Context(), db, claim.Ref, registry.Spec{Kind: "projection", Segments: 1}))
	const expire = "expires_at = clock_timestamp()"
	for _, step := range []struct {
		name, before    string
		outage, crashed bool
		restarts        int
	}{
		{name: "first owner", before: expire},
		{name: "crash", before: expire, crashed: true, restarts: 1},
		{name: "second crash", before: expire, crashed: true, restarts: 2},
		{name: "release", before: expire + ", owner = ''", restarts: 2},
		{name: "outage", before: expire, outage: true, restarts: 2},
		{name: "outdated worker", before: expire + ", owner = '" + registry.NeedsNewerCode + "'", restarts: 2},
		{name: "crash after a commit", before: expire + ", committed_at = clock_timestamp()", crashed: true, restarts: 1},
		{name: "crash after a long term", before: expire + ", restarts_settle_at = restarted_at", crashed: true, restarts: 1},
	} {
		livetest.Exec(t, db, "UPDATE daybook.segments SET "+step.before)
		claim.Owner, claim.AfterOutage = service.OwnerName(), step.outage
		got, err := claim.Take(t.Context(), db)
		livetest.Check(t, err)
		if got.Crashed != step.crashed || got.Restarts != step.restarts {
			t.Errorf("%s: got crashed %v and %d restarts, want %v and %d", step.name, got.Crashed, got.Restarts, step.crashed, step.restarts)
		}
	}
}
