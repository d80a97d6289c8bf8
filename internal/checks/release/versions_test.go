package release_test

import (
	"fmt"
	"sync"
	"testing"

	"github.com/daybook-go/daybook/eventstore/postgres/postgrestest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/projection/admin"
)

// testVersionRaise keeps the released program running with version 1 of a view. Meanwhile the working tree migrates the
// database, deploys version 2 and rolls back.
func testVersionRaise(t *testing.T, released, current string) {
	t.Parallel()
	pool := postgrestest.Empty(t)
	url := postgrestest.URL(pool)
	balance := func() int { return livetest.QueryValue[int](t, pool, "SELECT balance FROM readmodels.balances") }
	output(t, command(t, url, released, "migrate"))
	postOld, stopOld := serve(t, url, released, "1")
	defer stopOld()
	postOld(100, 100)

	output(t, command(t, url, current, "migrate"))
	postNew, stopNew := serve(t, url, current, "2")
	defer stopNew()
	livetest.Eventually(t, "SQL readers see version 2", func() bool { return balance() == 200 }) // an empty view fails the test
	postOld(10, 110)
	postNew(1, 222)
	output(t, command(t, url, released, "migrate")) // an old replica restarts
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

// serve starts `bank serve`. The returned post function sends an amount, and checks the balance that the process reads
// after that write.
func serve(t *testing.T, url, program, version string) (post func(cents, want int), stop func()) {
	cmd := command(t, url, program, "serve", version)
	cmd.Stderr = t.Output()
	in, err := cmd.StdinPipe()
	livetest.Check(t, err)
	out, err := cmd.StdoutPipe()
	livetest.Check(t, err)
	livetest.Check(t, cmd.Start())
	post = func(cents, want int) {
		t.Helper()
		fmt.Fprintln(in, cents)
		var got int
		if _, err := fmt.Fscanln(out, &got); err != nil || got != want {
			t.Fatalf("version %s reads %d, %v, want %d", version, got, err, want)
		}
	}
	return post, sync.OnceFunc(func() {
		_ = in.Close() // Wait reports a failure
		if err := cmd.Wait(); err != nil {
			t.Errorf("version %s: %v", version, err)
		}
	})
}
