package docs

import (
	"errors"
	"testing"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/sagatest"
)

var tickets = ticketSaga(&recordingOffice{})

// region item

func TestOneSeatIsTaken(t *testing.T) {
	t.Parallel()
	sagatest.For(t, tickets).Given(BasketPlaced{Seats: []string{"1A", "1B", "1C"}}).
		WhenHandlerReturns("reserve:1B", bus.Refuse("taken", errors.New("it is taken"))).
		WhenReply("reserve", saga.ReplyDone). // the other two
		ThenCompensates("reserve:1A", "reserve:1C").
		ThenCompensated()
}

// endregion

// region withdrawal

func TestWithdrawalIsTooLate(t *testing.T) {
	t.Parallel()
	sagatest.For(t, tickets).Given(BasketPlaced{Seats: []string{"1A", "1B", "1C"}}).
		WhenReply("reserve", saga.ReplyDone).ThenAwaits("review").
		WhenKeyed(BasketApproved{}).ThenNothing().
		WhenTimer("grace").ThenSends(sagatest.Call("issue")).
		WhenKeyed(BasketWithdrawn{}).ThenNothing(). // it waits for the pivot's outcome
		WhenCallReturns("issue", nil, nil).ThenSends(sagatest.Call("cancel_refused")).
		ThenCompleted()
}

// endregion
