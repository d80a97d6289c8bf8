package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/dispatch/commandadmin"
	"github.com/daybook-go/daybook/internal/ops/browse"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/internal/worker/report"
)

// awaitOutput repeats a command until its output contains want.
func awaitOutput(t *testing.T, url, want, line string) {
	t.Helper()
	var out string
	livetest.Eventually(t, line+" prints "+want, func() bool {
		out, _ = run(t, append(strings.Fields(line), "--database", url)...)
		return strings.Contains(out, want)
	}, func() string { return out })
}

func TestCommandsAreListedRetriedAndCancelled(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	type notify struct{ Later bool }
	type unused struct{}
	var repaired atomic.Bool
	app := daybooktest.Start(t, daybook.Config{}, func(app *daybook.App) {
		daybook.Handle(app, "mail.unused", func(context.Context, string, unused) (bus.Reply, error) { return bus.Reply{}, nil }, bus.WithoutKey())
		daybook.Handle(app, "mail.notify", func(_ context.Context, _ string, c notify) (bus.Reply, error) {
			switch err := errors.New("mailbox full " + controlText); {
			case c.Later:
				return bus.Reply{}, bus.RetryAfter(time.Hour, err)
			case !repaired.Load():
				return bus.Reply{}, bus.Permanent(err)
			}
			return bus.Reply{}, nil
		}, bus.WithoutKey())
	})
	url := pgtest.URL(app.Pool)
	expect := commandChecker(t, url)
	failed, err := app.Enqueue(t.Context(), "ann", notify{})
	livetest.Check(t, err)
	waiting, err := app.Enqueue(t.Context(), "bob", notify{Later: true})
	livetest.Check(t, err)
	awaitOutput(t, url, failed.String(), "command list --state failed")
	awaitOutput(t, url, "next attempt", "command show "+waiting.String())

	out := expect(0, "mailbox full", "commands")
	wantContains(t, out, failed.String(), waiting.String(), "mail.notify")
	wantSanitized(t, "commands", out)
	expect(0, "more: --after", "command", "list", "--limit=1")
	expect(0, "no commands", "command", "list", "--type=mail.unused")
	expect(exitRefused, "types: mail.notify, mail.unused", "command", "list", "--type=mail.notfy")
	expect(1, "queued, running or failed", "command", "list", "--state=dead")
	expect(1, "did you mean retry", "command", "rety")
	expect(1, "daybook migrate", "command", "list", "--schema=other")

	repaired.Store(true)
	expect(0, "queued again", "command", "retry", failed.String(), "--actor=ada", "--reason=emptied")
	awaitOutput(t, url, `"finished_at"`, "command show -o json "+failed.String())
	expect(0, "retry by ada: emptied", "command", "show", failed.String())
	expect(exitRefused, "too late: its state is done", "command", "cancel", failed.String())

	var action commandadmin.Action
	livetest.Check(t, json.Unmarshal([]byte(expect(0, "", "command", "cancel", waiting.String(), "--reason=obsolete", "-o", "json")), &action))
	if action.State != "done" || action.Reason != "obsolete" {
		t.Errorf("got %+v, want a finished cancellation with its reason", action)
	}
	expect(0, `"commands": []`, "command", "list", "-o", "json")
}

func TestCommandTypesArePausedAndSelectionsChanged(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	type notify struct{}
	type unused struct{}
	var repaired atomic.Bool
	app := daybooktest.Start(t, daybook.Config{Tenants: true}, func(app *daybook.App) {
		daybook.Handle(app, "mail.unused", func(context.Context, string, unused) (bus.Reply, error) { return bus.Reply{}, nil }, bus.WithoutKey())
		daybook.Handle(app, "mail.notify", func(context.Context, string, notify) (bus.Reply, error) {
			if !repaired.Load() {
				return bus.Reply{}, bus.Permanent(errors.New("mailbox full"))
			}
			return bus.Reply{}, nil
		}, bus.WithoutKey())
	})
	url := pgtest.URL(app.Pool)
	expect := commandChecker(t, url)
	check := func(code int, want, line string) string {
		t.Helper()
		return expect(code, want, strings.Fields(line)...)
	}
	for _, tenant := range []string{"acme", "globex"} {
		check(0, "", "tenant add "+tenant)
		for _, target := range []string{"a", "pay-7f-3c"} {
			ctx := eventstore.WithMetadata(t.Context(), eventstore.Metadata{CorrelationID: tenant + target})
			_, err := app.Enqueue(daybook.WithTenant(ctx, tenant), target, notify{})
			livetest.Check(t, err)
		}
	}
	awaitOutput(t, url, `"failed": 4`, "command types -o json")
	wantContains(t, check(0, `"tenant": "acme"`, "command list --tenant acme -o json"), `"target": "a"`, `"target": "pay-7f-3c"`)
	if out := check(0, "TENANT", "command list --target a"); strings.Contains(out, "acme/") || strings.Count(out, "mail.notify") != 2 {
		t.Errorf("want the two commands for the target a as they were sent, got:\n%s", out)
	}
	check(0, "to a in tenant acme", "trace acmea")

	check(1, "--reason is missing", "command pause mail.notify")
	check(exitRefused, "types: mail.notify", "command pause mail.notfy --reason x")
	check(exitRefused, "not paused", "command resume mail.notify --reason x")
	check(0, "paused", "command pause mail.unused --actor ada --reason incident")
	check(0, "mail.unused", "command types --tenant acme")
	check(0, "resumed", "command resume mail.unused --reason over")

	check(1, "COMMAND is missing", "command retry")
	check(1, "--reason is missing", "command retry --state failed")
	check(1, "not both", "command retry 0190f5fe-7c00-7a00-8000-000000000000 --state failed")
	wantContains(t, check(0, "4 commands", "command retry --state failed --error MAILBOX --dry-run"), "pay-7f-3c", "nothing was changed")
	check(exitRefused, "give --yes", "command retry --state failed --reason x")
	check(exitRefused, "no failed or unfinished command matches", "command cancel --until 1h --reason x")
	check(exitRefused, "no failed or unfinished command matches", "command cancel --code timeout --reason x")
	check(0, "dismissed: 1", "command cancel --tenant acme --target a --code permanent --since 1h --reason obsolete --wait")
	repaired.Store(true)
	check(0, `"commands": 3`, "command retry --type mail.notify --reason emptied --yes --rate 1000 -o json")
	awaitOutput(t, url, "no failed or unfinished commands, and no paused types", "command types")
	out := check(0, "incident", "command history")
	wantContains(t, out, "ada", `tenant "acme", target "a"`, "Commands retried: 3.")
	if n := strings.Count(out, "emptied"); n != 1 {
		t.Errorf("the retry has %d entries, want one:\n%s", n, out)
	}
}

func TestEventsAndWorkersOfAnApp(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	app := daybooktest.Start(t, daybook.Config{}, func(app *daybook.App) {
		repository := daybook.Aggregate(app, parcels)
		daybook.Command(app, "parcel.book", repository, bookParcel.Decide)
		daybook.Command(app, "parcel.unbook", repository, unbookParcel.Decide)
		daybook.Command(app, "parcel.ship", repository, shipParcel.Decide)
		app.Sagas(deliveries())
	})
	url := pgtest.URL(app.Pool)
	expect := commandChecker(t, url)
	expect(0, "no events", "event", "list", "--category=parcel", "--type=parcel.shipped")
	expect(0, "no streams", "stream", "list", "--category=parcel")
	for _, id := range []string{"1", "2"} {
		_, err := app.Send(t.Context(), id, bookParcel{})
		livetest.Check(t, err)
	}
	out := expect(0, "parcel-2 v1  parcel.booked", "events", "--limit=1", "--since=1h")
	_, before, _ := strings.Cut(lastLine(out), "more: --before ")
	var page browse.EventPage
	livetest.Check(t, json.Unmarshal([]byte(expect(0, "", "event", "list", "--before", before, "-o", "json")), &page))
	if len(page.Events) != 1 || page.Events[0].Stream != "parcel-1" {
		t.Errorf("got the second page %+v, want the event of parcel-1", page)
	}
	expect(0, "no events", "event", "list", "--until=2020-01-01")
	expect(1, "--since", "event", "list", "--since=yesterday")
	wantContains(t, expect(0, "parcel.ordered", "event", "types"), "saga delivery", "Closed bool")
	expect(exitRefused, "types: parcel.booked", "event", "types", "parcel.boked")

	awaitOutput(t, url, "saga-delivery v1/0", "workers")
	expect(0, fmt.Sprintf(`"pid": %d`, os.Getpid()), "worker", "list", "-o", "json")
	expect(1, "daybook migrate", "worker", "list", "--schema=other")
	for _, line := range []string{"workers", "event types", "events", "command --help"} {
		t.Log(expect(0, "", strings.Fields(line)...))
	}
}

func TestWorkerListShowsLastErrors(t *testing.T) {
	t.Parallel()
	now := time.Now()
	failure := &report.Failure{Cause: report.MissingPrivilege, Object: "table events", Error: controlText, At: now.Add(-time.Minute)}
	var out strings.Builder
	livetest.Check(t, printProcesses(&out, []report.Process{{ID: "web/1/a", State: report.Alive, Workers: []report.Worker{
		{Kind: report.Append, FailingSince: now.Add(-time.Hour), LastError: failure},
		{Kind: report.Consumer, Name: "orders", LastError: failure},
	}}}, now))
	wantContains(t, out.String(), "alive, failing", "append began to fail 1h ago (missing_privilege: table events)", "consumer orders has recovered; it failed 1m ago")
	wantSanitized(t, "worker list", out.String())
}
