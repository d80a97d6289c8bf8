package console_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/console"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/saga"
)

// installMailer registers a command that fails while the depot is broken: for good, unless its target is "later".
func (d *depot) installMailer() (enqueue func(target string) string, start func() (stop func())) {
	var mailer *daybook.App
	start = d.install(func(app *daybook.App) {
		mailer = app
		daybook.Handle(app, "parcel.mail", func(_ context.Context, id string, _ parcelStep) (bus.Reply, error) {
			switch err := errors.New("no <mailbox> ann@example"); {
			case !d.broken.Load():
				return bus.Reply{}, nil
			case id == "later":
				return bus.Reply{}, bus.RetryAfter(5*time.Minute, err)
			default:
				return bus.Reply{}, bus.Permanent(err)
			}
		}, bus.WithoutKey())
	})
	return func(target string) string {
		id, err := mailer.Enqueue(d.t.Context(), target, parcelStep{})
		livetest.Check(d.t, err)
		return id.String()
	}, start
}

func TestFailedCommandIsFoundAndRetried(t *testing.T) {
	testscale.Long(t)
	d := newDepot(t)
	d.broken.Store(true)
	enqueue, start := d.installMailer()
	id := enqueue(awkwardKey)
	d.get("commands?state=queued").want(200, "parcel.mail", awkwardKey)
	start()
	retry := d.await("commands?state=failed", "no <mailbox>").lacks("<mailbox>", "<i>").offers("retry cancel").linkTo("command-retry")
	d.get("commands?type=other").want(200, "No commands match")
	d.get(d.get("search?q="+id).want(200, "parcel.mail "+awkwardKey+" failed").linkTo("command?")).want(200, "not retried automatically", "ann@example")
	d.await("", "commands?state=failed")

	restricted := visit(t, d.app, console.User{Name: "otto", Role: console.Operator})
	for _, address := range []string{"", "commands", "command?id=" + id, retry} {
		restricted.get(address).want(200, "payload permission").lacks("ann@example")
	}
	visit(t, d.app, viewer).get("command?id="+id).want(200, "operator role").offers("")

	d.broken.Store(false)
	secondTab := d.get(retry).form("second tab")
	d.act(retry, "mailbox created").want(200)
	d.await("command?id="+id, "Finished as done").want(200, "ada retry mailbox created").offers("")
	d.send(http.MethodPost, retry, secondTab).want(409)
	d.get("commands").want(200, "No failed or unfinished commands")
	d.get("activity").want(200, "ada retry command parcel.mail mailbox created done", "command?id="+id)
}

func TestCommandsAreCancelledAndDismissed(t *testing.T) {
	testscale.Long(t)
	d := newDepot(t)
	d.broken.Store(true)
	enqueue, start := d.installMailer()
	retrying, failed := enqueue("later"), enqueue("1")
	start()
	d.await("command?id="+retrying, "Next attempt: in 4m")
	d.act("command-cancel?id="+retrying, "sent by post").want(200)
	d.await("command?id="+retrying, "Finished as cancelled").offers("")
	d.await("command?id="+failed, "Dismiss")
	d.act("command-cancel?id="+failed, "no longer needed").want(200, "Finished as dismissed", "Failed attempts 1")
	d.get("activity").want(200, "sent by post done", "no longer needed done")
}

func TestCommandTypeIsPausedAndItsCommandsAreChanged(t *testing.T) {
	testscale.Long(t)
	d := newDepot(t)
	d.broken.Store(true)
	enqueue, start := d.installMailer()
	for _, target := range []string{"1", "2", awkwardKey} {
		enqueue(target)
	}
	pause := d.get("command-types").want(200, "no dispatcher running (3)").linkTo("command-pause?")
	d.get("command-pause?type=parcel.mial").want(404, "parcel.mail")
	d.get("command-resume?type=parcel.mail").want(409)
	d.act(pause, "incident").want(200, "type paused (3)", "Resume")
	start()

	cancel := d.get("commands?state=queued&target=1").want(200, "type paused").linkTo("commands-cancel?")
	readOnly := visit(t, d.app, viewer)
	readOnly.get("command-types").want(200, "type paused").lacks("command-resume", "command-pause")
	readOnly.get("commands?state=queued").want(200).lacks("commands-cancel")
	form := d.get(cancel).want(200, "Cancel 1 command?").form("duplicate")
	for _, address := range []string{cancel, "commands-retry?state=failed", pause, "command-resume?type=parcel.mail"} {
		readOnly.send(http.MethodPost, address, form).want(403)
	}
	later := enqueue("1")
	d.send(http.MethodPost, cancel, form)
	d.get("command?id="+later).want(200, "Why it waits").lacks("requested")

	d.act("command-resume?type=parcel.mail", "over").want(200)
	d.await("command?id="+later, "not retried automatically")
	d.await("commands-retry?state=failed", "Retry 3 commands?")
	failed := d.get("commands?state=failed").want(200, "Retry all that match", "Dismiss all that match")
	d.get(failed.linkTo("commands-cancel?")).want(200, "Dismiss 3 commands?").lacks("Cancel 3")
	form = d.get("commands-retry?state=failed").form("fixed")
	form.Set("count", "2")
	d.send(http.MethodPost, "commands-retry?state=failed", form).want(409, "3 commands are selected by now, not 2")
	d.broken.Store(false)
	d.act("commands-retry?state=failed", "fixed").want(200)
	d.await("command-types", "Nothing waits")
	d.get("activity").want(200, "ada pause command type parcel.mail incident done", "duplicate done", "Commands retried: 3.")
	for address, status := range map[string]int{"commands-cancel": 400, "commands-cancel?state=failed": 409, "commands?until=x": 400, "command-pause": 400} {
		d.get(address).want(status)
	}
}

func TestCommandOfSagaLinksToIt(t *testing.T) {
	testscale.Long(t)
	d := newDepot(t)
	d.install(func(app *daybook.App) {
		daybook.Aggregate(app, parcelType)
		ship := func(context.Context, parcelState, saga.Invocation) (int, error) {
			return 0, bus.RetryAfter(5*time.Minute, errors.New("the carrier is closed"))
		}
		app.Sagas(saga.Define(saga.Process[parcelState]{
			Name: "delivery", Version: 1, Events: parcelType.Catalog(),
			Start: saga.StartOn(func(saga.Event[parcelOrdered]) parcelState { return parcelState{} }),
			Steps: []saga.Step[parcelState]{{Name: "ship", Do: saga.Call(ship, nil), Pivot: true}},
		}))
	})()
	d.order("1")
	list := d.await("commands?state=running", "the carrier is closed").offers("")
	list.lacks("Retry all that match", "Cancel all that match") // an operator acts on the saga
	d.get(list.linkTo("saga?")).want(200, "delivery 1", "Record result of ship")
	d.get("sagas?saga=delivery&state=retrying").want(200, "delivery 1")
	d.get(list.linkTo("command?")).want(200, "Act on it from the saga's page").offers("")
}

func TestCommandsArePaged(t *testing.T) {
	testscale.Long(t)
	d := newDepot(t)
	enqueue, _ := d.installMailer()
	for n := range 51 {
		enqueue(fmt.Sprintf("k.%02d", n))
	}
	first := d.get("commands").want(200, "k.00", "k.49").lacks("k.50")
	d.get(first.linkTo("commands?after=")).want(200, "k.50", "First page").lacks("k.49", "Next page")
	for address, status := range map[string]int{
		"commands?state=x": 400, "commands?after=x": 400, "command?id=x": 400, "command-retry": 400, "command?id=" + uuid.NewString(): 404,
	} {
		d.get(address).want(status)
	}
}

func TestPagesWithoutTheGrantsOnCommands(t *testing.T) {
	d := newDepot(t)
	role := livetest.RuntimeRole(t, d.pool, "daybook")
	livetest.Exec(t, d.pool, "REVOKE ALL ON daybook.command_actions, daybook.failed_commands, daybook.processes FROM "+pgsql.Quote(role.Config().ConnConfig.User))
	b := visit(t, appOn(t, role), operator)
	b.get("").want(200, "may not read", "Grant it")
	for address, status := range map[string]int{"activity": 200, "search?q=" + uuid.NewString(): 200, "commands": 503, "workers": 503} {
		b.get(address).want(status, "daybook grants")
	}
}
