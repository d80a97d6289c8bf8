package main

import (
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook/internal/projection/projector"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection"
)

func TestStatusReportsMissingWorkers(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	f := newDeadLetterFixture(t)
	for _, kind := range []string{"projection", "relay", "inbox", "saga", "dispatcher"} {
		f.exec(`UPDATE daybook.consumers SET kind = $1, since = '2020-01-01T00:00:00Z'`, kind)
		for _, c := range []struct{ segment, state, reason string }{
			{`owner = '', expires_at = '-infinity'`, "no worker", "no worker is running since 2020-01-01T00:00:00Z"},
			{`owner = 'crashed', expires_at = '2020-02-03T04:05:06Z'`, "no worker", "no worker is running since 2020-02-03T04:05:06Z"},
			{`owner = 'waiting for a process with newer code'`, "no worker", "waiting for a process with newer code since 2020-02-03T04:05:06Z"},
			{`owner = 'alive', expires_at = now() + interval '1 hour'`, "running", ""},
		} {
			f.exec(`UPDATE daybook.segments SET ` + c.segment)
			row := consumerRow(t, f.url, "orders")
			if reason, _, _ := strings.Cut(row["REASON"], " ("); row["STATE"] != c.state || reason != c.reason || (row["LAG"] == "-") != (c.state == "no worker" || kind == "inbox") {
				t.Errorf("%s with %s: wrong state, reason or lag in %q", kind, c.segment, row)
			}
		}
	}
}

func TestStatusKnowsWhenAnIdleWorkerShutDown(t *testing.T) {
	t.Parallel()
	f, view := newDeadLetterFixture(t), balances("balances", false)
	if err := projector.Install(t.Context(), f.pool, view); err != nil {
		t.Fatal(err)
	}
	store := livetest.Store(t, f.pool, pgstore.Config{})
	runner, err := projector.NewRunner(f.pool, store.Log(), projection.Config{}, view)
	if err != nil {
		t.Fatal(err)
	}
	since := func() time.Time {
		status, err := store.Status(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		return status.Consumers[0].NoWorkerSince
	}
	stop := livetest.Start(t, runner.Run)
	livetest.Eventually(t, "the worker runs", func() bool { return since().IsZero() })
	alive := livetest.QueryValue[time.Time](t, f.pool, "SELECT clock_timestamp()")
	stop()
	livetest.Eventually(t, "the lease ends", func() bool { return !since().IsZero() })
	if got := since(); got.Before(alive) {
		t.Errorf("no worker since %v, but one ran at %v", got, alive)
	}
}
