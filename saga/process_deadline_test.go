package saga_test

import (
	"slices"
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
	for _, past := range []time.Time{sagatest.StartedAt.Add(-time.Hour), sagatest.StartedAt} {
		start(false, past).ThenNothing().ThenCompensated()
		start(true, past).ThenSends(marketCharge{}).ThenLeftOut("capture").
			ThenState(marketOrder{Codes: []string{"capture " + saga.CodeDeadline}, Expiry: past})
	}
}

// expiringWait waits for every seller until the order's expiry.
func expiringWait(optional bool, before ...saga.Step[marketOrder]) saga.Definition {
	return marketWith(func(p *marketProcess) {
		askSellers(p)
		p.Steps[0].Deadline, p.Steps[0].DeadlineAt = 0, marketOrder.expiry
		if optional {
			p.Steps[0].Optional, p.Steps[0].OnItemRefusal = true, marketOrder.leaveOut
		}
		p.Steps = append(before, p.Steps...)
	})
}

func TestAWaitWhoseDeadlineHasPassed(t *testing.T) {
	t.Parallel()
	sagatest.For(t, expiringWait(false)).When(marketPlaced{map[string][]string{"a": nil}, sagatest.StartedAt.Add(-time.Hour)}).ThenCompensated()
	answeredFirst := func(expiry time.Time) *sagatest.Scenario {
		return sagatest.For(t, expiringWait(false)).When(marketAccepted{"a"}).When(marketPlaced{map[string][]string{"a": nil}, expiry})
	}
	answeredFirst(sagatest.StartedAt).ThenSends(marketCharge{[]string{"a"}})
	answeredFirst(sagatest.StartedAt.Add(-time.Second)).ThenCompensates("accept:a").ThenCompensated()
}

func TestASlowStepDoesNotReviveAnExpiredWait(t *testing.T) {
	t.Parallel()
	answered := func(optional bool) *sagatest.Scenario {
		placed := marketPlaced{map[string][]string{"a": nil, "b": nil}, sagatest.StartedAt.Add(time.Minute)}
		return sagatest.For(t, expiringWait(optional, marketStep("check"))).When(placed).ThenSends(marketReserve{"check"}).
			When(marketAccepted{"a"}).After(time.Hour).When(marketAccepted{"b"}).WhenReply("check", saga.ReplyDone)
	}
	answered(false).ThenCompensates("accept:a", "accept:b", "check").ThenCompensated()
	answered(true).ThenSends(marketDismiss{"b"}, marketCharge{[]string{"a"}}).ThenLeftOut("accept:b").
		WhenReply("accept:b", saga.ReplyDone).WhenReply("charge", saga.ReplyDone).ThenCompleted()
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
}

func TestARefusalAfterTheDeadlineDoesNotCount(t *testing.T) {
	t.Parallel()
	def := marketWith(func(p *marketProcess) {
		askSellers(p)
		p.Steps[0].Deadline, p.Steps[0].DeadlineAt = 0, marketOrder.expiry
		p.Steps[0].Optional, p.Steps[0].OnItemRefusal = true, marketOrder.leaveOut
		p.Steps = append([]saga.Step[marketOrder]{marketStep("check")}, p.Steps...)
	})
	placed := marketPlaced{map[string][]string{"a": nil, "b": nil}, sagatest.StartedAt.Add(time.Minute)}
	s := sagatest.For(t, def).When(placed).ThenSends(marketReserve{"check"}).
		When(marketAccepted{"a"}).After(time.Hour).When(marketDeclined{"b"}).WhenReply("check", saga.ReplyDone).
		ThenSends(marketCharge{[]string{"a"}}).ThenLeftOut("accept:b")
	if got := sagatest.StateOf[marketOrder](s).Codes; !slices.Equal(got, []string{"b " + saga.CodeDeadline}) {
		t.Errorf("got the codes %q, want a missed deadline of b", got)
	}
}

func TestAStartAfterTheEventOfADelayedCommand(t *testing.T) {
	t.Parallel()
	release := saga.When(func(e saga.Event[marketPlaced]) (string, marketRelease) { return e.Stream.ID, marketRelease{"hold"} })
	sagatest.For(t, saga.After("expire", time.Hour, marketEvents, release, saga.Unless())).
		When(marketPlaced{}).After(time.Hour).ThenSends(marketRelease{"hold"}).WhenCausedBy("send", marketAccepted{"a"}).
		When(marketPlaced{}).After(time.Hour).ThenSends(marketRelease{"hold"})
}
