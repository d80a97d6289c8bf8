package saga_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/sagatest"
)

func TestLateAnswerReplacesTheUndo(t *testing.T) {
	t.Parallel()
	const step = "take-payment"
	late := paymentTaken{"812", "late"}
	undoing := func() *sagatest.Scenario { return paying(t, checkoutDefinition).WhenDeadline(step).ThenSends(refund{}) }
	for _, s := range []*sagatest.Scenario{
		undoing().When(late).WhenReply(step, saga.ReplyRefused),
		undoing().When(late).WhenReply(step, saga.ReplyFailed),
		undoing().When(late).After(10 * time.Second),
		undoing().WhenReply(step, saga.ReplyFailed).When(late).After(0),
		undoing().WhenReply(step, saga.ReplyRefused).ThenStuck("compensation_failed").When(late),
	} {
		s.ThenSends(refund{"late"}).ThenStuck("").After(time.Minute).ThenNothing().
			WhenReply(step, saga.ReplyDone).ThenCompensates("reserve-stock").ThenCompensated()
	}
}

func TestSecondPaymentDoesNotReplaceTheRefundOfTheFirst(t *testing.T) {
	t.Parallel()
	compensating(t, checkoutDefinition).When(paymentTaken{"812", "r2"}).After(time.Minute).ThenNothing().
		WhenReply("take-payment", saga.ReplyDone).ThenSends(refund{"r2"})
}

func TestLateSuccessRepeatsARefusedUndo(t *testing.T) {
	t.Parallel()
	d, _ := placeBasket(t, basketProcess(), basketPlaced{})
	d.event(basketWithdrawn{})
	d.done("charge")
	d.want(d.reply("charge undo", outOfStock), "charge undo")
	d.want(d.reply("charge undo", outOfStock), "")
	d.want(d.i.Stuck.Step, "charge")
}

func TestUndoOfAFlowsCallGetsTheLateResult(t *testing.T) {
	t.Parallel()
	d := meterDriver(t, func(fx *saga.Effects) { fx.UndoCall("read") })
	d.pay()
	fx, err := d.parts.Machine.React(t.Context(), d, d.i, replyTo(d.last("read"), resultReply(t, "reading-7")))
	if err != nil || len(fx.Commands) != 1 || !strings.Contains(string(fx.Commands[0].Data), "reading-7") || !slices.Contains(fx.Closed, d.last("read undo").ID) {
		t.Errorf("got %+v, %v; want an undo with the result in place of the first", fx, err)
	}
}
