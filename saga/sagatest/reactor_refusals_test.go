package sagatest_test

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/internal/ops/letteradmin"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/outbox/deadletter"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/sagatest"
)

func TestRefusedCommandInAScenario(t *testing.T) {
	t.Parallel()
	type scenario = *sagatest.Scenario
	when := saga.When(func(e saga.Event[given]) (string, ask) { return "ada", ask(e.Payload) })
	refuse := func(s scenario) { s.Given(given{"a"}).WhenRefused(ask{"a"}) }
	for name, c := range map[string]struct {
		def  saga.Definition
		run  func(scenario)
		want string
	}{
		"unchecked":       {saga.NewReactor("r", eventsConsumer, when), refuse, "IgnoreRefusals"},
		"checked":         {saga.NewReactor("r", eventsConsumer, when.HoldRefusals()), func(s scenario) { refuse(s); s.ThenHolds(ask{"a"}) }, ""},
		"normal":          {saga.NewReactor("r", eventsConsumer, when.IgnoreRefusals()), refuse, ""},
		"not sent":        {saga.NewReactor("r", eventsConsumer, when), func(s scenario) { s.WhenRefused(ask{"a"}) }, "has not sent"},
		"delayed command": {saga.After("r", time.Hour, eventsConsumer, when.HoldRefusals(), saga.Unless()), refuse, "is normal"},
		"no CallOn":       {saga.IgnoreRefusals(saga.NewReactor("r", eventsConsumer, when)), refuse, "only a definition of CallOn"},
	} {
		got := failureOutput(t, c.def, c.run)
		if !strings.Contains(got, c.want) || c.want == "" && got != "" {
			t.Errorf("%s: got the failure %q, want %q", name, got, c.want)
		}
	}
}

type takeFee struct{}

func takeFeeFrom(account string) saga.Trigger {
	return saga.When(func(saga.Event[apptest.Placed]) (string, takeFee) { return account, takeFee{} })
}

func TestRefusedCommandOfAReactorIsADeadLetter(t *testing.T) {
	t.Parallel()
	var covered atomic.Bool
	var paid atomic.Int64
	take := func() error {
		if !covered.Load() {
			return bus.Refuse("cover", errors.New("the account has no cover"))
		}
		paid.Add(1)
		return nil
	}
	call := func(context.Context, saga.Event[apptest.Placed], saga.Invocation) error { return take() }
	cfg := daybook.Config{Logger: new(livetest.LogBuffer).Logger(), MaxConns: apptest.FewConns}
	app := daybooktest.Start(t, cfg, func(app *daybook.App) {
		daybook.Command(app, "fee.take", apptest.RegisterOrders(app), func(takeFee, apptest.Order) ([]apptest.Event, error) { return nil, take() })
		app.Sagas(
			saga.NewReactor("mixed", apptest.Events, takeFeeFrom("normal").IgnoreRefusals(), takeFeeFrom("heard")),
			saga.CallOn("call", apptest.Events, call), saga.IgnoreRefusals(saga.CallOn("quiet", apptest.Events, call)),
			saga.After("delayed", time.Millisecond, apptest.Events, takeFeeFrom("delayed"), saga.Unless()))
	})
	apptest.PlaceOrder(t, app.App, "1")
	livetest.Until(t, app.Pool, "two refusals are dead letters, and three are results", `
SELECT (SELECT count(*) FROM daybook.saga_commands WHERE state = 'refused') = 3
   AND ARRAY(SELECT consumer::text COLLATE "C" FROM daybook.letters WHERE state = 'parked' AND errors[1] LIKE '%was refused (cover)%' ORDER BY 1)
       = ARRAY['saga-call-replies', 'saga-mixed-replies'] COLLATE "C"`)

	covered.Store(true)
	letters, err := letteradmin.New(app.Pool, deadletter.Config{})
	livetest.Check(t, err)
	for _, consumer := range []string{"saga-call-replies", "saga-mixed-replies"} {
		_, err = letters.Redrive(t.Context(), deadletter.Matching(deadletter.Filter{Consumer: consumer}), deadletter.Options{Actor: "operator", Reason: "test"})
		livetest.Check(t, err)
	}
	livetest.Until(t, app.Pool, "both commands have run", "SELECT count(*) = 2 FROM daybook.saga_commands WHERE state = 'done'")
	if n := paid.Load(); n < 2 {
		t.Errorf("got %d payments, want both", n)
	}
}

func TestMigrateAsksTheReactorsOfAnEarlierRelease(t *testing.T) {
	t.Parallel()
	pay := saga.When(func(e saga.Event[apptest.Placed]) (string, apptest.Pay) { return e.Stream.ID, apptest.Pay{} })
	call := saga.CallOn("call", apptest.Events, func(context.Context, saga.Event[apptest.Placed], saga.Invocation) error { return nil })
	open := []saga.Definition{saga.NewReactor("pay", apptest.Events, pay.IgnoreRefusals(), pay), call}
	d := newDeployment(t)
	livetest.Check(t, d.release(open...).Migrate(t.Context()))
	d.predate()
	err := d.release(open...).Migrate(t.Context())
	if err == nil || strings.Count(err.Error(), "before release 1.0") != 2 || !strings.Contains(err.Error(), "trigger 2") {
		t.Fatalf("got %v, want questions for the second trigger and the call", err)
	}
	declared := d.release(saga.NewReactor("pay", apptest.Events, pay.IgnoreRefusals(), pay.HoldRefusals()), saga.HoldRefusals(call))
	livetest.Check(t, declared.Migrate(t.Context()))
}
