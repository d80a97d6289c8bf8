package console_test

import (
	"context"
	"html"
	"net/url"
	"regexp"
	"testing"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/console"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/ops/overview"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/saga"
)

type (
	ticket       struct{ ID string }
	ticketOpened struct{}
	ticketClosed struct{}
	openTicket   struct{}
	remindOwner  struct{}
)

var (
	ticketEvents = eventstore.NewCatalog(eventstore.TypeOf[ticketOpened]("ticket.opened"), eventstore.TypeOf[ticketClosed]("ticket.closed"))
	sendReminder = saga.Send(func(s ticket) (string, remindOwner) { return s.ID, remindOwner{} })
	reminderSaga = saga.Define(saga.Process[ticket]{
		Name: "reminder", Version: 1, Events: ticketEvents,
		Start: saga.StartOn(func(e saga.Event[ticketOpened]) ticket { return ticket{e.Stream.ID} }),
		Steps: []saga.Step[ticket]{{
			Name: "close", Deadline: time.Hour, Do: sendReminder, Undo: sendReminder,
			Succeeded: []saga.Answer[ticket]{saga.On(func(s ticket, _ saga.Event[ticketClosed]) ticket { return s })},
		}},
	})
)

func registerTickets(app *daybook.App) {
	tickets := daybook.Aggregate(app, aggregate.Define("ticket", func(s ticket, _ any) ticket { return s }, ticketEvents))
	daybook.Command(app, "ticket.open", tickets, func(openTicket, ticket) ([]any, error) { return []any{ticketOpened{}}, nil })
	daybook.Command(app, "ticket.remind", tickets, func(remindOwner, ticket) ([]any, error) { return nil, nil })
}

func TestOverviewOfAnEmptyStore(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	app, _ := emptyApp(t)
	b := visit(t, app, viewer)
	for _, window := range []string{"5m", "1h", "24h"} {
		b.get("?range="+window).want(200, "Nothing needs attention", "no events yet", "No consumers", "0 events in "+window).lacks("NaN")
	}
}

func TestOverdueTimerLeadsToItsSaga(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	app, pool := emptyApp(t)
	registerTickets(app)
	app.Sagas(reminderSaga)
	livetest.Check(t, app.Migrate(t.Context()))
	stop := livetest.Start(t, func(ctx context.Context) error { return app.Run(ctx) })
	const key = "é:<b>&1"
	_, err := app.Send(t.Context(), key, openTicket{})
	livetest.Check(t, err)
	livetest.Until(t, pool, "the timer is set", "SELECT EXISTS (SELECT FROM daybook.timers)")
	stop()
	livetest.Exec(t, pool, "UPDATE daybook.segments SET expires_at = now() - interval '1 hour'")

	b := visit(t, app, viewer)
	b.get("schedules").want(200, "No overdue timers")
	livetest.Exec(t, pool, "UPDATE daybook.timers SET due_at = now() - interval '150 min', visible_at = now() - interval '150 min'")
	b.get("?range=24h").want(200, "Overdue timers 1 oldest 2h", "Consumers running 0 of", "View schedules", "1 event in 24h").lacks("Nothing needs attention", "highest lag", "<b>")
	b.get("schedules").want(200, "reminder "+key+" close", "2h ago", "saga?key="+url.QueryEscape(key)+"&saga=reminder").lacks("<b>")
}

func TestAppendRateCountsEventsNotPositions(t *testing.T) {
	t.Parallel()
	_, pool := emptyApp(t)
	start := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	livetest.Exec(t, pool, "ALTER SEQUENCE daybook.log_position INCREMENT BY 3")
	perMinute := []int64{7, 1, 0, 0, 199, 3000, 0, 2, 5}
	for minute, n := range perMinute {
		livetest.Exec(t, pool, `INSERT INTO daybook.events (position, version, recorded_at, id, partition, stream_id, type, data)
			SELECT nextval('daybook.log_position'), v, $1, gen_random_uuid(), 0, 'ticket-' || $2::int, 'ticket.opened', '' FROM generate_series(1, $3::int) v`,
			start.Add(time.Duration(minute-1)*time.Minute), minute, n)
	}
	reading, err := overview.Read(t.Context(), pool, "")
	livetest.Check(t, err)
	want := perMinute[1 : len(perMinute)-1]
	got, err := reading.Appends(t.Context(), pool, start, time.Minute, len(want))
	livetest.Check(t, err)
	for i, n := range want {
		if got[i] != (overview.Backlog{Count: n, Estimated: n == 3000}) {
			t.Errorf("minute %d: %+v, want %d events", i, got[i], n)
		}
	}
}

func TestSchedulesAndTheirRunsArePaged(t *testing.T) {
	t.Parallel()
	app, pool := emptyApp(t)
	livetest.Exec(t, pool, `
		INSERT INTO daybook.schedules (job, tenant, expression, zone, missed, overlap, too_late, next_slot, seen_at)
		SELECT 'report', 'eu/' || n, '@daily', 'UTC', 'once', 'forbid', interval '0', now() + interval '210 min', now() FROM generate_series(101, 151) n
		UNION ALL SELECT 'sweep', '', '@daily', 'UTC', 'once', 'forbid', interval '0', now() - interval '2 days', now() - interval '3 days';
		INSERT INTO daybook.schedule_firings (job, tenant, slot, state, error, started_at, ended_at)
		SELECT 'report', 'eu/101', now() - n * interval '61 min', 'failed', '<b>run ' || n || '.', now(), now() FROM generate_series(1, 51) n`)
	b := visit(t, app, console.User{Role: console.Viewer, Payloads: true})
	next := func(r response) response {
		return b.get(html.UnescapeString(regexp.MustCompile(`rel="next" href="([^"]+)"`).FindStringSubmatch(r.body)[1]))
	}
	first := b.get("schedules").want(200, "1 late, 1 failed", "No running process registers", "eu/150 @daily UTC in 3h", "1h ago failed").lacks("eu/151", "<b>")
	next(first).want(200, "eu/151", "no worker", "First page").lacks("eu/150", "Next page")
	first = b.get("schedule?job=report&tenant=eu/101").want(200, "run 1.", "run 50.").lacks("run 51.", "<b>")
	next(first).want(200, "run 51.").lacks("run 50.", "Next page")
	b.get("schedule?job=sweep").want(200, "No runs", "it will not run")
	b.get("schedule?job=sweep&before=yesterday").want(400, "Use a time")
	b.get("schedule?job=report").want(404)
}
