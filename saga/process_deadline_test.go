package saga_test

import (
	"testing"
	"time"

	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/sagatest"
)

func TestADeadlineFromTheState(t *testing.T) {
	t.Parallel()
	start := func(optional bool, expiry time.Time) *sagatest.Scenario {
		def := marketWith(func(p *marketProcess) {
			p.Steps[0] = marketStep("capture")
			p.Steps[0].DeadlineAt, p.Steps[0].Optional = marketOrder.expiry, optional
			p.Steps[0].OnRefusal = func(o marketOrder, code string) marketOrder { return o.leaveOut("capture", code) }
		})
		return sagatest.For(t, def).When(marketPlaced{Expiry: expiry})
	}
	start(false, sagatest.StartedAt.Add(time.Hour)).ThenSends(marketReserve{"capture"}).
		After(time.Hour - time.Second).ThenNothing().
		After(time.Second).ThenCompensates("capture").ThenCompensated()
	for _, past := range []time.Time{{}, sagatest.StartedAt.Add(-time.Hour), sagatest.StartedAt} {
		start(false, past).ThenNothing().ThenCompensated()
		start(true, past).ThenSends(marketCharge{}).ThenLeftOut("capture").
			ThenState(marketOrder{Codes: []string{"capture " + saga.CodeDeadline}, Expiry: past})
	}
}

func TestAWaitWhoseDeadlineHasPassed(t *testing.T) {
	t.Parallel()
	def := marketWith(func(p *marketProcess) {
		askSellers(p)
		p.Steps[0].Deadline, p.Steps[0].DeadlineAt = 0, marketOrder.expiry
	})
	placeMarketOrder(t, def, "a").ThenCompensated()
	sagatest.For(t, def).When(marketAccepted{"a"}).When(marketPlaced{Lines: map[string][]string{"a": nil}}).ThenSends(marketCharge{[]string{"a"}})
}

func TestADelayFromTheEvent(t *testing.T) {
	t.Parallel()
	start := func(delay time.Duration, expiry time.Time) *sagatest.Scenario {
		release := saga.When(func(e saga.Event[marketPlaced]) (string, marketRelease) { return e.Stream.ID, marketRelease{"hold"} })
		from := saga.CountFrom(func(e saga.Event[marketPlaced]) time.Time { return e.Payload.Expiry })
		return sagatest.For(t, saga.After("expire", delay, marketEvents, release, saga.Unless(), from)).When(marketPlaced{Expiry: expiry})
	}
	for delay, due := range map[time.Duration]time.Duration{0: 3 * time.Hour, time.Hour: 4 * time.Hour, -time.Hour: 2 * time.Hour} {
		start(delay, sagatest.StartedAt.Add(3*time.Hour)).After(due - time.Second).ThenNothing().After(time.Second).ThenSends(marketRelease{"hold"})
	}
	start(0, sagatest.StartedAt.Add(-time.Hour)).ThenSends(marketRelease{"hold"})
	start(0, time.Time{}).ThenSends(marketRelease{"hold"})
}
