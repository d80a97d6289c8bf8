package main

import (
	"fmt"
	"testing"
	"time"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

func TestRetireLastsUntilWorkerReturns(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	f := newDeadLetterFixture(t, "{}")
	want := func(code int, line, text string) {
		t.Helper()
		out, err := run(t, append(shellWords(line), "--database", f.url)...)
		if exitCode(err) != code {
			t.Fatalf("%s: %v, want exit code %d\n%s", line, err, code, out)
		}
		wantContains(t, fmt.Sprint(out, err), text)
	}
	const retire, status = "retire orders --actor ann --reason renamed", "status --fail-on warning"
	want(1, "retire orders", "--reason is missing")
	want(1, retire+" --schema other", "has no store")
	want(exitRefused, "retire typo --reason renamed", "no such consumer")
	want(exitRefused, retire, "daybook projection pause")
	for _, kind := range []string{"inbox", "relay", "dispatcher"} {
		f.exec(`UPDATE daybook.consumers SET kind = $1, since = '2020-01-01'`, kind)
		f.exec(`UPDATE daybook.segments SET expires_at = '2020-01-01', committed_at = NULL`)
		want(exitProblem, status, "daybook retire orders --reason WHY")
		want(0, retire, "orders is retired")
		want(0, status, "retired by ann: renamed")

		lease := registry.Lease{Ref: registry.Ref{Store: "daybook", Name: "orders", Version: 1}, Owner: "worker", Duration: time.Hour}
		_, err := lease.Take(t.Context(), f.pool)
		livetest.Check(t, err)
		want(exitRefused, retire, "a worker is running it")
		want(exitProblem, status, "has 1 dead letter")
	}
}
