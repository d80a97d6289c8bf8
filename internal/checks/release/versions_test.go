package release_test

import (
	"testing"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/projection/admin"
)

// The release keeps running with version 1 of a view. Meanwhile the working tree migrates the database, deploys
// version 2 and rolls back.
func TestNewViewVersionBesideTheRelease(t *testing.T) {
	t.Parallel()
	forRunningReleases(t, testNewViewVersionBesideTheRelease)
}

func testNewViewVersionBesideTheRelease(t *testing.T, released string) {
	old, current := program(t, released, bank), program(t, workingTree, bank)
	pool := pgtest.Empty(t)
	url := pgtest.URL(pool)
	balance := func() int { return livetest.QueryValue[int](t, pool, "SELECT balance FROM readmodels.balances") }
	output(t, command(t, url, old, "migrate"))
	postOld, stopOld := serve(t, command(t, url, old, "serve", "1"))
	defer stopOld()
	postOld(100, 100)

	output(t, command(t, url, current, "migrate"))
	postNew, stopNew := serve(t, command(t, url, current, "serve", "2"))
	defer stopNew()
	livetest.Eventually(t, "SQL readers see version 2", func() bool { return balance() == 200 }) // an empty view fails the test
	postOld(10, 110)
	postNew(1, 222)
	output(t, command(t, url, old, "migrate")) // an old replica restarts
	if got := balance(); got != 222 {
		t.Fatalf("after the release's Install, SQL readers see %d, want 222", got)
	}

	stopNew()
	ops := admin.New(pool, "")
	livetest.Check(t, ops.Rollback(t.Context(), "balances"))
	livetest.Check(t, ops.Wait(t.Context(), "balances", nil))
	postOld(1000, 1111)
	if got := balance(); got != 1111 {
		t.Errorf("after the rollback, SQL readers see %d, want 1111", got)
	}
}
