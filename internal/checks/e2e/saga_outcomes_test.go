package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/ops/overview"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/internal/worker/report"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/admin"
)

func TestStatusTellsFaultsOfSagaStepsFromRefusals(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	const declined, faults = 12, 3
	type order struct{ ID string }
	answer := make(chan struct{})
	// step returns a step that runs for the orders whose ID starts with its name.
	step := func(name string, deadline time.Duration, f func(context.Context) error) saga.Step[order] {
		return saga.Step[order]{
			Name: name, If: func(o order) bool { return strings.HasPrefix(o.ID, name) }, Deadline: deadline,
			Do:   saga.Call(func(ctx context.Context, _ order, _ saga.Invocation) (int, error) { return 0, f(ctx) }, nil),
			Undo: saga.Call(func(context.Context, order, saga.Invocation) (int, error) { return 0, nil }, nil),
		}
	}
	pool := pgtest.New(t)
	app := apptest.Start(t, apptest.New(t, pool, apptest.WithSagas(saga.Define(saga.Process[order]{
		Name: "checkout", Version: 1, Events: apptest.Events,
		Start: saga.StartOn(func(e saga.Event[apptest.Placed]) order { return order{e.Stream.ID} }),
		Steps: []saga.Step[order]{
			{Name: "local", Do: saga.Send(func(o order) (string, apptest.Pay) { return o.ID, apptest.Pay{} }), NothingToUndo: "only a mark"},
			step("card", 0, func(context.Context) error { return bus.Refuse("declined", errors.New("the card was declined")) }),
			step("key", 0, func(context.Context) error { return bus.Permanent(errors.New("the API key has expired")) }),
			step("hang", 100*time.Millisecond, func(ctx context.Context) error {
				select {
				case <-answer:
				case <-ctx.Done():
				}
				return nil
			}),
		},
	}))))
	place := func(name string, orders int) {
		for n := range orders {
			apptest.PlaceOrder(t, app, fmt.Sprint(name, n))
		}
	}
	place("good", 1)
	place("card", declined)
	place("key", faults)
	livetest.Check(t, apptest.WaitIdle(t, app))
	place("hang", faults)
	livetest.Until(t, pool, "the deadlines have passed", "SELECT count(*) = $1 FROM daybook.saga_history WHERE kind = 'timer'", faults)
	close(answer)

	var r overview.Reading
	livetest.Eventually(t, "two steps keep failing, and all instances have ended", func() bool {
		livetest.Exec(t, pool, "UPDATE daybook.processes SET skew = interval '-20 s'") // ages the reported faults
		var err error
		r, err = overview.Read(t.Context(), pool, "")
		livetest.Check(t, err)
		return len(r.Results) > 1 && r.Results[1].Failing && r.Sagas[0].Ended.Total() == 1+declined+2*faults
	})
	got := map[string]report.Counts{}
	for _, result := range r.Results {
		if result.Kind == report.StepWork && result.Step != "hang/undo" { // its report may be on its way
			got[result.Step] = result.Counts
		}
	}
	want := map[string]report.Counts{
		"local": {Succeeded: 1 + declined + 2*faults}, "card": {Refused: declined},
		"key": {Failed: faults}, "key/undo": {Succeeded: faults}, "hang": {TimedOut: faults},
	}
	if !maps.Equal(got, want) {
		t.Errorf("got the results %+v, want %+v", got, want)
	}
	if e := r.Sagas[0].Ended; e.Completed != 1 || e.Refusal != declined || fmt.Sprint(e.FaultSteps) != "[{hang 3} {key 3}]" {
		t.Errorf("got the outcomes %+v", e)
	}
	problems := slices.DeleteFunc(r.Problems, func(p overview.Problem) bool { return p.Kind != overview.WorkFailing })
	if len(problems) != 2 {
		t.Fatalf("got %+v, want a problem for each of two steps", problems)
	}
	slices.SortFunc(problems, func(a, b overview.Problem) int { return strings.Compare(a.Summary, b.Summary) })
	for n, name := range []string{"hang", "key"} {
		p := problems[n]
		if !strings.Contains(p.Summary, "A fault in step "+name+" ended 3 of the 19 instances") ||
			!strings.Contains(p.Remedy, "`daybook saga list checkout --outcome fault --since 1h`") {
			t.Errorf("got %+v, want the instances that step %s has ended", p, name)
		}
	}
	if !strings.Contains(problems[1].Detail, "the API key has expired") {
		t.Errorf("got the detail %q, want the step's error", problems[1].Detail)
	}
	page, err := admin.List(t.Context(), pool, admin.Filter{Saga: "checkout", Outcome: admin.OutcomeFault})
	if err != nil || len(page.Sagas) != 2*faults || page.Sagas[0].OutcomeStep != "hang" || page.Sagas[faults].OutcomeStep != "key" {
		t.Errorf("got %+v, %v; want the faults, newest first", page, err)
	}
}
