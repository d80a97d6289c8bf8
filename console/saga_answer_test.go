package console_test

import (
	"context"
	"errors"
	"net/http"
	"testing"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/saga"
)

// submit opens the form of an action and submits it with fields, given as names and values.
func (b *browser) submit(address string, fields ...string) response {
	b.t.Helper()
	return b.resubmit(address, b.get(address).want(200), fields...)
}

func (b *browser) resubmit(address string, page response, fields ...string) response {
	b.t.Helper()
	form := page.form("checked by phone")
	for i := 0; i < len(fields); i += 2 {
		form.Set(fields[i], fields[i+1])
	}
	return b.send(http.MethodPost, address, form)
}

func TestRecordResultOfCommandStep(t *testing.T) {
	testscale.Long(t)
	d := newDepot(t)
	d.install(d.delivery)()
	d.order("abroad")
	d.until("SELECT count(*) = 2 FROM daybook.saga_commands WHERE replied_at IS NOT NULL")
	const instance = "saga?saga=delivery&key=abroad"
	answer := d.await(instance, "Record result of customs").linkTo("saga-answer")
	d.get("saga-answer?saga=delivery&key=abroad&step=pack").want(409)
	d.get("saga-mark?saga=delivery&key=abroad&step=customs").want(409)

	d.submit(answer, "outcome", "maybe").want(400, `Outcome is "maybe"`)
	d.submit(answer, "outcome", "done", "event", "a\x00").want(400, "Event type is not text")
	d.submit(answer, "outcome", "refused", "payload", "{}").want(400, "Event type is empty", `value="refused" selected`, ">{}</textarea>")
	d.submit(answer, "outcome", "done", "event", "parcel.cleared").want(400, "Event payload is empty", `value="parcel.cleared"`)
	d.submit(answer, "outcome", "done", "event", "parcel.cleared", "payload", "{</textarea>").
		want(400, "Event payload is not JSON", "{&lt;/textarea&gt;</textarea>", "aria-invalid", `value="checked by phone"`)
	d.get("activity").want(200, "None yet")

	d.submit(answer, "outcome", "done", "event", "parcel.claered", "payload", "{}").want(409, "if it succeeded: parcel.cleared").lacks("catalog")
	refused := d.submit(answer, "outcome", "done", "event", "parcel.ordered", "payload", "{}").
		want(409, `did not accept this result: the step does not declare "parcel.ordered"`, `value="parcel.ordered"`)
	d.resubmit(answer, refused, "outcome", "done", "event", "parcel.cleared", "payload", "{}").want(200)
	d.await(instance, "It ended").want(200, "Completed", "parcel.cleared, by hand").offers("")
	d.get("activity").want(200, "ada answer customs delivery abroad checked by phone done")
}

func TestRecordResultOfFunctionStep(t *testing.T) {
	testscale.Long(t)
	d := newDepot(t)
	closed := bus.Permanent(errors.New("the carrier is closed"))
	succeed := func(context.Context, parcelState, saga.Invocation) (int, error) { return 0, nil }
	buyLabel := func(context.Context, parcelState, saga.Invocation) (string, error) { return "", closed }
	d.install(func(app *daybook.App) {
		daybook.Aggregate(app, parcelType)
		app.Sagas(saga.Define(saga.Process[parcelState]{
			Name: "delivery", Version: 1, Events: parcelType.Catalog(),
			Start: saga.StartOn(func(saga.Event[parcelOrdered]) parcelState { return parcelState{} }),
			Steps: []saga.Step[parcelState]{
				{Name: "pay", Do: saga.Call(succeed, nil), Pivot: true},
				{Name: "label", Do: saga.Call(buyLabel, func(p parcelState, id string) parcelState { p.ID = id; return p })},
			},
		}))
	})()
	d.order("1")
	const instance = "saga?saga=delivery&key=1"
	answer := d.await(instance, "Stuck at step label").linkTo("saga-answer")
	d.get(answer).want(200, "function returns").lacks("Event type")
	d.submit(answer, "outcome", "done").want(400, "Result is empty")
	d.submit(answer, "outcome", "refused", "payload", "1").want(400, "Result is set")
	d.submit(answer, "outcome", "refused").want(409, "after the pivot cannot be refused")
	d.submit(answer, "outcome", "done", "payload", "5521").want(409, "pass a string as JSON", ">5521</textarea>")
	d.submit(answer, "outcome", "done", "payload", `"label 5521"`).want(200)
	d.await(instance, "It ended").want(200, "Completed", "label 5521")
}

func TestRefuseStepAndMarkAnotherAsUndone(t *testing.T) {
	testscale.Long(t)
	d := newDepot(t)
	d.install(func(app *daybook.App) {
		type handled struct{}
		crates := aggregate.Define("crate", func(n int, _ handled) int { return n + 1 }, eventstore.NewCatalog(eventstore.TypeOf[handled]("crate.handled")))
		daybook.Command(app, "parcel.step", daybook.Aggregate(app, crates), func(c parcelStep, _ int) ([]handled, error) {
			if c.Name == "unpack" {
				return nil, errors.New("the parcel is sealed")
			}
			return []handled{{}}, nil // without an event, there would be nothing to undo
		})
		send := func(name string) saga.Command[parcelState] {
			return saga.Send(func(parcelState) (string, parcelStep) { return "1", parcelStep{name} })
		}
		app.Sagas(saga.Define(saga.Process[parcelState]{
			Name: "delivery", Version: 1, Events: deliveryEvents,
			Start: saga.StartOn(func(saga.Event[parcelOrdered]) parcelState { return parcelState{} }),
			Steps: []saga.Step[parcelState]{
				{Name: "pack", Do: send("pack"), Undo: send("unpack")},
				{Name: "customs", Do: send("declare"), Undo: send("withdraw"), Deadline: time.Hour,
					Succeeded: []saga.Answer[parcelState]{saga.On(func(p parcelState, _ saga.Event[parcelCleared]) parcelState { return p })}},
			},
		}))
	})()
	d.order("1")
	const instance = "saga?saga=delivery&key=1"
	d.submit(d.await(instance, "Record result of customs").linkTo("saga-answer"), "outcome", "refused").want(200)
	d.act(d.await(instance, "Mark pack as undone").linkTo("saga-mark"), "opened it by hand").want(200)
	d.await(instance, "its steps were undone").want(200, "customs refused", "ada mark pack opened it by hand done", "ada answer customs (it had no effect)")
	d.get("activity").want(200, "ada answer customs (it had no effect) delivery 1")
	d.get("sagas?state=all").want(200, "because an operator recorded that customs had no effect (checked by phone)")
}
