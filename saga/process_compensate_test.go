package saga_test

import (
	"testing"
	"time"

	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/sagatest"
)

// compensating returns a scenario in which compensation has started and the refund was sent.
func compensating(t *testing.T, d saga.Definition) *sagatest.Scenario {
	t.Helper()
	return delivering(t, d).When(noCarrier{}).ThenSends(refund{"r1"})
}

func TestUndoIsRetried(t *testing.T) {
	t.Parallel()
	// The previous step is not undone until this undo is confirmed.
	compensating(t, checkoutDefinition).
		WhenReply("take-payment", saga.ReplyFailed).ThenNothing().ThenAwaits("the next attempt to undo take-payment").
		WhenTimer("take-payment/undo").ThenSends(refund{"r1"}).
		WhenReply("take-payment", saga.ReplyExpired).ThenNothing().
		After(time.Minute).ThenSends(refund{"r1"}).
		WhenReply("take-payment", saga.ReplyDone).ThenSends(releaseStock{"s1"}).
		WhenReply("reserve-stock", saga.ReplyDone).ThenCompensated()
}

func TestFailedUndoMakesInstanceStuck(t *testing.T) {
	t.Parallel()
	s := compensating(t, checkoutDefinition)
	for range 4 {
		s.WhenReply("take-payment", saga.ReplyFailed).ThenNothing().After(time.Minute).ThenSends(refund{"r1"})
	}
	s.WhenReply("take-payment", saga.ReplyFailed, "away").ThenStuck("compensation_failed").ThenNothing().
		After(24*time.Hour).ThenNothing().
		WhenOperator(sagatest.Retry, "").ThenSends(refund{"r1"}).
		WhenReply("take-payment", saga.ReplyDone).ThenSends(releaseStock{"s1"}).
		WhenReply("reserve-stock", saga.ReplyDone).ThenCompensated()
	// A refused undo makes the instance stuck immediately. It is not reported as compensated.
	compensating(t, checkoutDefinition).WhenReply("take-payment", saga.ReplyRefused, "paid out already").ThenStuck("compensation_failed").
		ThenNothing().WhenOperator(sagatest.Mark, "take-payment").ThenSends(releaseStock{"s1"}).
		WhenReply("reserve-stock", saga.ReplyDone).ThenCompensated()
	never := checkoutWith(func(p *saga.Process[shop]) { p.UndoRetry = saga.Retry{Forever: true} })
	s = compensating(t, never)
	for range 30 {
		s.WhenReply("take-payment", saga.ReplyFailed).ThenNothing().After(time.Minute).ThenSends(refund{"r1"})
	}
}

// The stuck text contains the handler's refusal once.
func TestRefusedUndoText(t *testing.T) {
	t.Parallel()
	for code, want := range map[string]string{"": "undoing was refused: paid out", "closed": "undoing was refused (closed): paid out"} {
		m, i, _ := startMachine(t, checkoutDefinition)
		react := func(in flow.Input) {
			in.Now = noon
			if _, err := m.React(t.Context(), stubPreparer{}, i, in); err != nil {
				t.Fatal(err)
			}
		}
		react(flow.Input{Timer: "reserve-stock/deadline"})
		react(flow.Input{
			Origin: flow.Origin{Step: "reserve-stock", Direction: flow.Undo, Intent: 1},
			Reply:  &flow.Reply{State: flow.ReplyRefused, Code: code, Reason: "paid out"},
		})
		if got := i.Stuck; got.Reason != flow.CompensationFailed || got.Text != want {
			t.Errorf("got stuck reason %q and text %q, want compensation_failed with the handler's refusal", got.Reason, got.Text)
		}
	}
}

func TestUndoDeadline(t *testing.T) {
	t.Parallel()
	compensating(t, checkoutDefinition).WhenDeadline("take-payment").ThenStuck("reply_overdue").ThenNothing().
		WhenReply("take-payment", saga.ReplyDone).ThenSends(releaseStock{"s1"}).
		WhenReply("reserve-stock", saga.ReplyDone).ThenCompensated()
	compensating(t, checkoutDefinition).After(time.Hour).ThenStuck("reply_overdue").
		WhenOperator(sagatest.Retry, "take-payment").ThenSends(refund{"r1"}).
		After(time.Hour).ThenStuck("reply_overdue").
		WhenOperator(sagatest.Mark, "").ThenSends(releaseStock{"s1"}).
		WhenReply("reserve-stock", saga.ReplyDone).ThenCompensated()
}

func TestLateAnswers(t *testing.T) {
	t.Parallel()
	late := paymentTaken{"812", "late"}
	// The answer arrives during the step's undo. A second undo follows the first.
	paying(t, checkoutDefinition).WhenDeadline("take-payment").ThenSends(refund{}).
		When(late).ThenNothing().
		WhenReply("take-payment", saga.ReplyDone).ThenSends(refund{"late"}).
		WhenReply("take-payment", saga.ReplyDone).ThenSends(releaseStock{"s1"}).
		WhenReply("reserve-stock", saga.ReplyDone).ThenCompensated()
	// The answer arrives between two attempts of the undo.
	paying(t, checkoutDefinition).WhenDeadline("take-payment").ThenSends(refund{}).
		WhenReply("take-payment", saga.ReplyFailed).ThenNothing().
		When(late).ThenNothing().After(time.Minute).ThenSends(refund{"late"}).
		WhenReply("take-payment", saga.ReplyDone).ThenCompensates("reserve-stock").ThenCompensated()
	// The answer arrives while an earlier step is being undone. Undos are sent one at a time.
	paying(t, checkoutDefinition).WhenDeadline("take-payment").ThenSends(refund{}).
		WhenReply("take-payment", saga.ReplyDone).ThenSends(releaseStock{"s1"}).
		When(late).ThenNothing().
		WhenReply("reserve-stock", saga.ReplyDone).ThenSends(refund{"late"}).
		WhenReply("take-payment", saga.ReplyDone).ThenSends(cancelOrder{"compensated"}).ThenCompensated()
	// The answer arrives while the final command is in flight. That command is sent once, whichever reply comes first.
	end := func() *sagatest.Scenario {
		return paying(t, checkoutDefinition).WhenDeadline("take-payment").ThenCompensates("take-payment", "reserve-stock")
	}
	end().When(late).ThenSends(refund{"late"}).
		WhenReply("take-payment", saga.ReplyDone).ThenNothing().
		WhenReply("compensated", saga.ReplyDone).ThenCompensated()
	end().When(late).ThenSends(refund{"late"}).
		WhenReply("compensated", saga.ReplyDone).ThenNothing().ThenAwaits("take-payment to be undone").
		WhenReply("take-payment", saga.ReplyDone).ThenNothing().ThenCompensated()
	// The answer arrives after the end.
	end().ThenCompensated().When(late).ThenSends(refund{"late"}).
		WhenReply("take-payment", saga.ReplyDone).ThenNothing().ThenCompensated()
	// The answer is for a step that was refused.
	paying(t, checkoutDefinition).When(paymentDeclined{}).ThenSends(releaseStock{"s1"}).
		When(late).ThenNothing().
		WhenReply("reserve-stock", saga.ReplyDone).ThenSends(refund{"late"}).
		WhenReply("take-payment", saga.ReplyDone).ThenCompensated()
	// A late refusal changes nothing.
	paying(t, checkoutDefinition).WhenDeadline("take-payment").ThenSends(refund{}).
		When(paymentDeclined{}).ThenNothing().
		WhenReply("take-payment", saga.ReplyDone).ThenCompensates("reserve-stock").ThenCompensated().
		When(paymentDeclined{}).ThenNothing().ThenCompensated()
}

func TestLateAnswersOfEarlierAttempts(t *testing.T) {
	t.Parallel()
	d := checkoutWith(func(p *saga.Process[shop]) { p.Steps[1].Succeeded = answers{saga.On(shop.paid)} })
	late := paymentTaken{"812", "late"}
	given := func() *sagatest.Scenario {
		return paying(t, d).WhenReply("take-payment", saga.ReplyFailed).ThenSends(refund{})
	}
	// The answer arrives while the step is being undone for a retry.
	given().When(late).ThenNothing().
		WhenReply("take-payment", saga.ReplyDone).ThenSends(refund{"late"}).
		WhenReply("take-payment", saga.ReplyDone).ThenNothing().
		After(time.Minute).ThenSends(takePayment{"812", 500}).When(paymentTaken{"812", "r2"}).ThenSends(handOver{})
	// The answer arrives during the backoff that follows.
	given().WhenReply("take-payment", saga.ReplyDone).ThenNothing().
		When(late).ThenSends(refund{"late"}).
		WhenReply("take-payment", saga.ReplyDone).ThenNothing().
		After(time.Minute).ThenSends(takePayment{"812", 500})
	// The answer arrives during or after the next attempt. The state follows the latest attempt.
	given().WhenReply("take-payment", saga.ReplyDone).ThenNothing().
		After(time.Minute).ThenSends(takePayment{"812", 500}).
		WhenCausedByAttempt("take-payment", 1, late).ThenSends(refund{"late"}).
		When(paymentTaken{"812", "r2"}).ThenSends(handOver{}).
		WhenCausedByAttempt("take-payment", 1, late).ThenSends(refund{"late"}).
		When(noCarrier{}).ThenSends(refund{"r2"}).
		WhenCausedByAttempt("take-payment", 1, late).ThenSends(refund{"late"}).
		WhenReply("take-payment", saga.ReplyDone).ThenCompensates("reserve-stock").ThenCompensated()
}

// processWithGroup returns a process with a group of three steps before its last step.
func processWithGroup() saga.Definition {
	return checkoutWith(func(p *saga.Process[shop]) {
		member := func(name string) saga.Step[shop] {
			return saga.Step[shop]{
				Name: name, Do: saga.Send(shop.tell), Undo: saga.Send(shop.refund), Succeeded: answers{saga.On(unchanged[customerNotified])},
				Refused: answers{saga.On(unchanged[noCarrier])}, Failed: answers{saga.On(unchanged[paymentBusy])},
				Retry: saga.Retry{Attempts: 2}, Deadline: time.Minute,
			}
		}
		p.Steps = steps{p.Steps[0], {Name: "all", Together: steps{member("a"), member("b"), member("c")}}, p.Steps[2]}
	})
}

func TestGroups(t *testing.T) {
	t.Parallel()
	given := func() *sagatest.Scenario {
		return ordered(t, processWithGroup()).When(stockReserved{"s1"}).ThenSends(tell{}, tell{}, tell{}).
			WhenCausedBy("b", customerNotified{}).ThenNothing()
	}
	given().WhenCausedBy("c", customerNotified{}).ThenNothing().WhenCausedBy("a", customerNotified{}).ThenSends(handOver{}).
		WhenReply("hand-over", saga.ReplyRefused).ThenCompensates("a", "c", "b", "reserve-stock").ThenCompensated()
	// One member is refused. The waiting members are undone first, then the completed ones, then the earlier steps.
	given().WhenCausedBy("a", noCarrier{}).ThenCompensates("c", "b", "reserve-stock").ThenCompensated()
	given().WhenCausedBy("a", noCarrier{}).ThenSends(refund{}).WhenOperatorIsRefused(sagatest.Mark, "all", "name one of c").
		WhenOperator(sagatest.Mark, "").ThenCompensates("b", "reserve-stock").ThenCompensated()
	// A member that missed its deadline is undone first.
	given().WhenDeadline("a").ThenCompensates("a", "c", "b", "reserve-stock").ThenCompensated()
	// A waiting member can still be answered. It is undone in turn, unless it was refused or failed.
	given().WhenDeadline("a").ThenSends(refund{}).WhenCausedBy("c", customerNotified{}).ThenNothing().
		WhenReply("a", saga.ReplyDone).ThenCompensates("c", "b", "reserve-stock").ThenCompensated()
	for _, no := range []any{noCarrier{}, paymentBusy{}} {
		given().WhenDeadline("a").ThenSends(refund{}).WhenCausedBy("c", no).ThenNothing().
			WhenReply("a", saga.ReplyDone).ThenCompensates("b", "reserve-stock").ThenCompensated()
	}
	given().WhenDeadline("a").ThenSends(refund{}).WhenReply("c", saga.ReplyFailed).ThenNothing().
		WhenReply("a", saga.ReplyDone).ThenCompensates("c", "b", "reserve-stock").ThenCompensated()
	// A member that waits for a retry needs no undo.
	given().WhenCausedBy("c", paymentBusy{}).ThenNothing().WhenCausedBy("a", noCarrier{}).
		ThenCompensates("b", "reserve-stock").ThenCompensated()
	// A member that is being undone for a retry finishes its undo first, and is not retried.
	given().WhenReply("c", saga.ReplyFailed).ThenSends(refund{}).WhenCausedBy("a", noCarrier{}).ThenNothing().
		WhenReply("c", saga.ReplyDone).ThenCompensates("b", "reserve-stock").ThenCompensated()
}

func TestNothingToUndo(t *testing.T) {
	t.Parallel()
	d := checkoutWith(func(p *saga.Process[shop]) {
		p.Steps[1].Undo, p.Steps[1].NothingToUndo, p.Steps[1].Deadline = saga.Command[shop]{}, "only asks", 0
	})
	delivering(t, d).When(noCarrier{}).ThenCompensates("reserve-stock").ThenCompensated()
	paying(t, d).WhenOperator(sagatest.Cancel, "").ThenCompensates("reserve-stock").ThenCompensated().
		When(paymentTaken{"812", "late"}).ThenNothing().ThenCompensated()
}

func TestOperatorsRetry(t *testing.T) {
	t.Parallel()
	// Retrying a pending command resends the stored payload with the same ID.
	paying(t, checkoutDefinition).WhenOperator(sagatest.Retry, "").ThenSends(takePayment{"812", 500}).
		When(paymentBusy{}).ThenNothing().WhenOperator(sagatest.Retry, "take-payment").ThenSends(takePayment{"812", 500}).
		WhenOperator(sagatest.Answer, "take-payment").ThenSends(handOver{})
}
