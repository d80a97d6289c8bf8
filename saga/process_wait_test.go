package saga_test

import (
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/sagatest"
)

var riskyLine = basketPlaced{SKUs: []string{"a"}, Risky: true}

// inReview returns an instance that waits for its review.
func inReview(t *testing.T, p saga.Process[basket]) *basketDriver {
	t.Helper()
	d, _ := placeBasket(t, p, riskyLine)
	d.want(d.done("reserve:a"), "")
	return d
}

func TestWaitForAnEvent(t *testing.T) {
	t.Parallel()
	t.Run("in time, and twice", func(t *testing.T) {
		d := inReview(t, basketProcess())
		d.want(d.parts.Machine.Awaits(d.i), "an answer to review (approved)")
		d.want(d.event(basketApproved{}), "charge")
		d.want(d.event(basketApproved{}), "")
		if d.state().Folded != 1 || len(d.timers) > 0 {
			t.Errorf("got %+v and timers %v, want one fold and no timer", d.state(), d.timers)
		}
	})
	t.Run("early", func(t *testing.T) {
		d, _ := placeBasket(t, basketProcess(), riskyLine)
		d.want(d.event(basketApproved{}), "")
		d.want(d.done("reserve:a"), "charge")
	})
	t.Run("rejected", func(t *testing.T) {
		d := inReview(t, basketProcess())
		d.want(d.event(basketRejected{}), "reserve:a undo")
	})
	t.Run("late", func(t *testing.T) {
		p := basketProcess()
		p.Steps[reviewStep].OnDeadline = func(b basket) basket { return b.soldOut("review", "missed") }
		d := inReview(t, p)
		d.want(d.fire("review/deadline"), "reserve:a undo")
		d.want(strings.Join(d.state().SoldOut, ", "), "review missed")
		d.done("reserve:a undo")
		d.want(d.event(basketApproved{}), "")
		d.wantEnd(flow.Compensated)
	})
	t.Run("only a success is undone", func(t *testing.T) {
		p := basketProcess()
		p.Steps[reviewStep].NothingToUndo, p.Steps[reviewStep].Undo = "", saga.Send(basket.command)
		d := inReview(t, p)
		d.want(d.fire("review/deadline"), "reserve:a undo")
		d.done("reserve:a undo")
		d.want(d.event(basketApproved{}), "review undo")
		d.done("review undo")
		d.wantEnd(flow.Compensated)

		d = inReview(t, p)
		d.event(basketApproved{})
		d.want(d.reply("charge", outOfStock), "review undo")
	})
}

func TestWaitAfterThePivotIsStuckAtItsDeadline(t *testing.T) {
	t.Parallel()
	p := basketProcess()
	p.Steps = []basketStep{p.Steps[pivotStep], {Name: "arrive", Do: saga.Wait[basket](), Earlier: saga.CountEarlier, Succeeded: byBasket[basketShipped](), Deadline: time.Hour}}
	d, _ := placeBasket(t, p, riskyLine)
	d.done("ship")
	d.want(d.fire("arrive/deadline"), "")
	d.want(d.i.Stuck.Reason, flow.ReplyOverdue)
	d.want(d.act(flow.ActionRetry, ""), "")
	d.want(d.i.Stuck.Reason, "")
	d.fire("arrive/deadline")
	d.event(basketShipped{})
	d.wantEnd(flow.Completed)
}

func TestPauseUntilATime(t *testing.T) {
	t.Parallel()
	end := basketStart.Add(72 * time.Hour)
	paused := func() *basketDriver {
		d, _ := placeBasket(t, basketProcess(), basketPlaced{ShipAfter: end})
		d.want(d.done("charge"), "")
		return d
	}
	d := paused()
	d.want(d.parts.Machine.Awaits(d.i), "the end of grace (2026-03-04T12:00:00Z)")
	answer, retry := flow.WaitingSince(d.parts.Machine, d.i)
	if timer := d.timers["grace/until"]; !timer.From.Add(timer.After).Equal(end) || answer != nil || retry != nil {
		t.Errorf("got %+v, stalled since %v or %v; want a timer at %v and no stall", timer, answer, retry, end)
	}
	d.want(d.fire("grace/until"), "ship")

	d = paused()
	d.want(d.act(flow.ActionAnswer, ""), "ship")
	d.done("ship", "mail")
	d.wantEnd(flow.Completed)

	d = paused()
	d.want(d.event(basketWithdrawn{}), "charge undo")
	d.want(d.input(flow.Input{Timer: "grace/until"}), "")
	d.done("charge undo")
	d.wantEnd(flow.Compensated)
}

// A saga that is behind may reach a pause after its end, with a timely request to cancel among its unread events.
func TestElapsedPauseWaitsForUnreadEvents(t *testing.T) {
	t.Parallel()
	elapsed := basketPlaced{ShipAfter: time.Unix(1, 0).UTC()}
	d, _ := placeBasket(t, basketProcess(), elapsed)
	d.want(d.done("charge"), "")
	if timer := d.timers["grace/until"]; timer.Name == "" || !timer.From.IsZero() || timer.After != 0 {
		t.Fatalf("got %+v, want a timer that is due now", timer)
	}
	d.want(d.event(basketWithdrawn{}), "charge undo")

	sagatest.For(t, saga.Define(basketProcess())).Given(elapsed).WhenReply("charge", saga.ReplyDone).ThenSends(basketCommand{})

	final := basketProcess()
	final.CancelOn, final.CancelRefused = nil, saga.Command[basket]{}
	d, _ = placeBasket(t, final, elapsed)
	d.want(d.done("charge"), "ship")
}
