package main

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/saga/schedule"
)

// The status counts the schedules, and lists those that are late or have failed.
func TestStatusShowsSchedules(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := pgtest.New(t)
	d := &sagaFixture{t: t, pool: pool, url: pgtest.URL(pool)}
	status := func() string {
		t.Helper()
		out, err := run(t, "status", "--database", d.url)
		if err != nil {
			t.Fatal(err)
		}
		return out
	}
	if out := status(); strings.Contains(out, "schedules") {
		t.Errorf("status mentions schedules although there are none:\n%s", out)
	}
	add := func(job, tenant, next, seen string) {
		t.Helper()
		d.exec(`INSERT INTO daybook.schedules (job, tenant, expression, zone, missed, overlap, too_late, next_slot, seen_at)
			VALUES ($1, $2, '* * * * *', 'UTC', 'once', 'forbid', '0', now() + $3::text::interval, now() - $4::text::interval)`, job, tenant, next, seen)
	}
	add("reports", "", "1 hour", "0")
	add("invoices", "ann", "1 hour", "0")
	if out := status(); !strings.HasSuffix(out, "\n\nschedules   2, none late, none failed on the last run\n") {
		t.Errorf("want a summary of two healthy schedules, got:\n%s", out)
	}
	d.exec(`INSERT INTO daybook.schedule_firings (job, tenant, slot, state, error, ended_at) VALUES ('invoices', 'ann', '2026-01-02T02:30:00Z', 'failed', E'the \x1bdisk', now())`)
	add("cleanup", "", "-190 seconds", "0")
	add("old", "", "-3 hours", "2 hours")
	out := status()
	wantContains(t, out, "\n\nschedules   4, 2 late, 1 failed on the last run\n\nJOB ", "\nold       -       3h    no process has defined it for 2h  -                     -\n",
		"\ncleanup   -       3m    no worker has started it          -                     -\n",
		"\ninvoices  ann     -     -                                 2026-01-02T02:30:00Z  the �disk\n")
	if strings.Contains(out, "reports") {
		t.Errorf("status lists a healthy schedule:\n%s", out)
	}
	const troubled = 20
	for i := range troubled {
		add(fmt.Sprint("more-", i), "", "-10 minutes", "0")
	}
	if out := status(); !strings.HasSuffix(out, "\nand 3 more\n") || strings.Count(out, "\nmore-") != troubled-1 {
		t.Errorf("want a list that is cut off with \"and 3 more\", got:\n%s", out)
	}
}

func TestScheduleLateBehindActiveRun(t *testing.T) {
	t.Parallel()
	var out strings.Builder
	s := schedule.Summary{Schedules: 1, Late: 1, Troubled: []schedule.Trouble{{Job: "a", Late: time.Minute, Open: true}}}
	if err := printSchedules(&out, s, 0, time.Now()); err != nil {
		t.Fatal(err)
	}
	wantContains(t, out.String(), "a    -       1m    an earlier run is active  -       -\n")
}
