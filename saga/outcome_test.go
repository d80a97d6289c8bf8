package saga_test

import (
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/saga"
)

var (
	keyExpired = flow.Reply{State: flow.ReplyFailed, Code: flow.CodePermanent, Reason: "the API key has expired"}
	hung       = flow.Reply{State: flow.ReplyFailed, Code: flow.CodeTimeout}
)

// wantResults checks the outcome of the instance, and the ends of its steps in order.
func (d *basketDriver) wantResults(outcome, steps string) {
	d.t.Helper()
	names := map[flow.Result]string{flow.StepSucceeded: "ok", flow.StepRefused: "refused", flow.StepFailed: "failed", flow.StepTimedOut: "timed out",
		flow.StepUnanswered: "unanswered"}
	var ended []string
	for _, e := range d.ended {
		ended = append(ended, e.Step+" "+names[e.Result])
	}
	d.want(strings.Join(ended, ", "), steps)
	got, step := flow.OutcomeOf(d.i.State, d.i.Extra)
	d.want(got.At(step), outcome)
}

func TestProcessReportsItsStepsAndOutcome(t *testing.T) {
	t.Parallel()
	p := basketProcess()
	p.Steps[chargeStep].Retry.Attempts = 2
	p.Completed = saga.Send(basket.command)
	lines := basketPlaced{SKUs: []string{"a", "b"}}
	for name, c := range map[string]struct {
		placed         basketPlaced
		run            func(*basketDriver)
		outcome, steps string
	}{
		"a retry is no end": {basketPlaced{}, func(d *basketDriver) {
			d.reply("charge", hung)
			d.done("charge undo")
			d.fire("charge/retry")
			d.done("charge", "charge", "ship", "mail", "completed")
		}, "completed", "charge/undo ok, charge ok, grace ok, ship ok, mail ok, completed ok"},
		"declined": {basketPlaced{}, func(d *basketDriver) { d.reply("charge", outOfStock) }, "refusal charge", "charge refused"},
		"permanent": {basketPlaced{}, func(d *basketDriver) {
			d.reply("charge", keyExpired)
			d.reply("charge undo", keyExpired)
			d.act(flow.ActionMark, "charge")
		}, "fault charge", "charge failed, charge/undo failed"},
		"attempts used up": {basketPlaced{}, func(d *basketDriver) {
			d.reply("charge", flow.Reply{State: flow.ReplyFailed, Code: flow.CodeTimeout, Attempts: 2})
			d.done("charge undo")
		}, "fault charge", "charge timed out, charge/undo ok"},
		"an item misses its deadline, and succeeds late": {lines, func(d *basketDriver) {
			d.done("reserve:a")
			d.fire("reserve:b/deadline")
			d.done("reserve:b", "reserve:a undo", "reserve:b undo", "reserve:b undo")
		}, "fault reserve", "reserve ok, reserve timed out, reserve/undo ok, reserve/undo ok, reserve/undo ok"},
		"the first cause stays": {lines, func(d *basketDriver) {
			d.reply("reserve:a", outOfStock)
			d.reply("reserve:b", keyExpired)
			d.done("reserve:b undo")
		}, "refusal reserve", "reserve refused, reserve failed, reserve/undo ok"},
		"nobody answers a wait": {basketPlaced{Risky: true}, func(d *basketDriver) { d.fire("review/deadline") }, "refusal review", "review refused"},
		"cancelled by an event": {basketPlaced{Risky: true}, func(d *basketDriver) { d.event(basketWithdrawn{}) }, "cancelled", ""},
		"cancelled by hand":     {basketPlaced{Risky: true}, func(d *basketDriver) { d.act(flow.ActionCancel, "") }, "cancelled", ""},
		"a failed pivot is refused by hand": {basketPlaced{}, func(d *basketDriver) {
			d.done("charge")
			d.reply("ship", keyExpired)
			refusal := operatorAction(flow.ActionAnswer)
			refusal.Action.Refuse = true
			d.input(refusal)
			d.done("charge undo")
		}, "fault ship", "charge ok, grace ok, ship failed, charge/undo ok"},
		"an older release began to compensate": {basketPlaced{}, func(d *basketDriver) {
			d.reply("charge", keyExpired)
			delete(d.i.Extra, flow.OutcomeExtra)
			d.done("charge undo")
		}, "unknown", "charge failed, charge/undo ok"},
	} {
		t.Run(name, func(t *testing.T) {
			d, _ := placeBasket(t, p, c.placed)
			c.run(d)
			d.wantResults(c.outcome, c.steps)
		})
	}
}

func TestMissingAnswerDiffersFromHangingCommand(t *testing.T) {
	t.Parallel()
	p := basketProcess()
	p.Steps[chargeStep].Deadline = time.Hour
	p.Steps[chargeStep].Succeeded = byBasket[lineReserved]()
	for executed, want := range map[bool]string{true: "charge unanswered", false: "charge timed out"} {
		d, _ := placeBasket(t, p, basketPlaced{})
		if executed {
			d.done("charge")
		}
		d.fire("charge/deadline")
		d.done("charge undo")
		d.wantResults("fault charge", want+", charge/undo ok")
	}
}

// chargingFlow undoes its charge if that fails or takes a minute, and ends if the charge is refused or withdrawn.
func chargingFlow() saga.Flow[basket] {
	undo := func(b basket, fx *saga.Effects) basket {
		fx.Undo("charge", "1", basketCommand{})
		return b
	}
	byKey := saga.KeyOf(func(saga.Event[basketWithdrawn]) string { return "1" })
	return saga.Flow[basket]{
		Name: "basket", Version: 1, Events: basketEvents,
		Start:         saga.StartOn(func(saga.Event[basketPlaced]) basket { return basket{} }),
		Notifications: []string{"mail"},
		Reactions: []saga.Reaction[basket]{
			saga.React(func(b basket, _ saga.Event[basketPlaced], fx *saga.Effects) basket {
				fx.Send("charge", "1", basketCommand{})
				fx.Send("mail", "1", basketCommand{})
				fx.After("limit", time.Minute)
				return b
			}),
			saga.ReactKey(byKey, func(b basket, _ saga.Event[basketWithdrawn], fx *saga.Effects) basket {
				fx.Compensated()
				return b
			}),
			saga.ReactTimer("limit", undo),
			saga.ReactCancel(undo),
			saga.ReactReply(func(b basket, r saga.Reply, fx *saga.Effects) basket {
				switch {
				case r.Name != "charge":
				case r.Undo, r.State == saga.ReplyRefused:
					fx.Compensated()
				case r.State == saga.ReplyFailed:
					return undo(b, fx)
				}
				return b
			}),
		},
	}
}

func TestFlowReportsItsStepsAndOutcome(t *testing.T) {
	t.Parallel()
	parts, err := flow.PartsOf(saga.Define(chargingFlow()))
	if err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct {
		run            func(*basketDriver)
		outcome, steps string
	}{
		"declined after another fault": {func(d *basketDriver) {
			d.reply("mail", keyExpired)
			d.reply("charge", outOfStock)
		}, "refusal charge", "mail failed, charge refused"},
		"permanent": {func(d *basketDriver) {
			d.reply("charge", keyExpired)
			d.done("charge undo", "mail")
		}, "fault charge", "charge failed, charge/undo ok, mail ok"},
		"hangs, and succeeds late": {func(d *basketDriver) {
			d.done("mail")
			d.fire("limit")
			d.done("charge", "charge undo")
		}, "fault charge", "mail ok, charge timed out, charge/undo ok"},
		"a timer after all answers": {func(d *basketDriver) {
			d.done("mail", "charge")
			d.fire("limit")
			d.done("charge undo")
		}, "refusal", "mail ok, charge ok, charge/undo ok"},
		"cancelled by hand": {func(d *basketDriver) {
			d.act(flow.ActionCancel, "")
			d.done("charge undo")
		}, "cancelled", "charge/undo ok"},
		"an event after a fault": {func(d *basketDriver) {
			d.reply("mail", keyExpired)
			d.event(basketWithdrawn{})
		}, "unknown", "mail failed"},
		"an older release began to compensate": {func(d *basketDriver) {
			d.done("mail")
			d.fire("limit")
			clear(d.i.Extra)
			d.now = d.now.Add(time.Second)
			d.done("charge undo")
		}, "unknown", "mail ok, charge timed out, charge/undo ok"},
	} {
		t.Run(name, func(t *testing.T) {
			d := &basketDriver{callDriver: callDriver{t: t, parts: parts}, now: basketStart, timers: map[string]flow.Timer{}}
			i, fx, err := parts.Machine.Begin(t.Context(), d, flow.Ref{Saga: "basket", Key: "1", Run: 1}, d.eventInput("placed", basketPlaced{}))
			if err != nil {
				t.Fatal(err)
			}
			d.i = i
			d.record(fx)
			d.now = d.now.Add(time.Minute)
			c.run(d)
			d.wantResults(c.outcome, c.steps)
		})
	}
}
