package operations

import (
	"slices"
	"time"

	sagaadmin "github.com/daybook-go/daybook/saga/admin"
)

// heldOrder is an order whose customer has cancelled during its pause. Checkout cannot read the cancellation.
const heldOrder = "held"

// heldTimers has a pause that is over, and whose timer waits for a dead letter.
var heldTimers = feature{
	name: "held timers",
	fill: func(t *tenant) { t.holdOrder(heldOrder, Regret{FailsIn: "fold"}) },
	read: func(t *tenant) {
		namesLetter, err := t.waitsForLetter(heldOrder)
		t.note("instance waits for its dead letter", namesLetter, err)
	},
	finish: func(t *tenant) { t.redriveRegrets() },
}

// holdOrder takes an order to its pause, cancels it, and lets the pause end.
func (t *tenant) holdOrder(id string, regret Regret) {
	end := t.outside.now().Sub(midnight) + time.Minute
	t.pauseOrder(id, end)
	t.mustSend(id, regret)
	t.outside.advanceTo(end)
}

// pauseOrder takes an order to its pause, which ends at a time after midnight.
func (t *tenant) pauseOrder(id string, end time.Duration) {
	t.mustSend(id, Place{Order: t.mark(id), Person: "ann", Email: t.email("ann"), ShipAfter: end})
	t.catchUp()
	t.mustSend(id, Pay{})
	t.catchUp()
}

// waitsForLetter reports whether an order's timer is held, and names the order's stream as the reason.
func (t *tenant) waitsForLetter(id string) (bool, error) {
	e, err := sagaadmin.Explain(t.Context(), t.shop().pool, "checkout", t.sagaKey(id))
	return e.Reason == sagaadmin.ReasonDeadLetter && slices.ContainsFunc(e.Timers, func(timer sagaadmin.TimerInfo) bool {
		return timer.FreeAt.IsZero() && timer.Error == t.stream("order", id).String()
	}), err
}

func (t *tenant) redriveRegrets() {
	t.outside.repair(unreadableRegret(t.name))
	t.redrive("saga-checkout")
}

func unreadableRegret(tenant string) string { return "bad regret" + markOf(tenant) }
