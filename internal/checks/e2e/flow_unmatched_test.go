package e2e_test

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/admin"
)

func TestFlowReportsAnEventThatReactMisses(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	type dropPlan struct{}
	idle := func(membership, *saga.Effects) {}
	end := func(m membership, _ saga.Event[planDropped], fx *saga.Effects) membership {
		fx.Complete()
		return m
	}
	named := func(name string, f saga.Flow[membership]) saga.Definition {
		f.Name = name
		return saga.Define(f)
	}
	keyed := membershipFlow(idle, saga.React(end))
	keyed.Start = saga.StartOnKey(startMembership, saga.KeyOf(func(e saga.Event[planChosen]) string { return e.Payload.Member }))
	byStream := saga.KeyOf(func(e saga.Event[planDropped]) string { return e.Stream.ID })
	ownDrop := membershipFlow(func(m membership, fx *saga.Effects) {
		if m.ID == "own" {
			fx.Send("drop", m.ID, dropPlan{})
		}
	}, saga.React(func(m membership, _ saga.Event[planDropped], _ *saga.Effects) membership { return m }))

	var log livetest.LogBuffer
	app := daybooktest.Start(t, daybook.Config{Logger: log.Logger()}, func(app *daybook.App) {
		plans := daybook.Aggregate(app, aggregate.Define("plan", func(s struct{}, _ any) struct{} { return s }, planEvents))
		daybook.Command(app, "plan.drop", plans, func(dropPlan, struct{}) ([]any, error) { return []any{planDropped{}}, nil })
		app.Sagas(named("missing", membershipFlow(idle, saga.React(end))), named("keyed", keyed),
			named("correct", membershipFlow(idle, saga.ReactKey(byStream, end))), named("own", ownDrop))
	})
	wantStuck := func(want string) {
		t.Helper()
		app.Settle(t)
		const sql = "SELECT coalesce(string_agg(saga || ' ' || key, ', ' ORDER BY saga, key), '') FROM daybook.sagas WHERE stuck <> ''"
		if got := livetest.QueryValue[string](t, app.Pool, sql); got != want {
			t.Fatalf("got the stuck instances %q, want %q", got, want)
		}
	}
	appendPlanEvent(t, app, "plan-7", planChosen{Member: "ada"})
	appendPlanEvent(t, app, "plan-own", planChosen{Member: "bob"})
	appendPlanEvent(t, app, "trial-7", planDropped{}) // it only shares the key
	appendPlanEvent(t, app, "plan-8", planDropped{})
	wantStuck("keyed bob, missing own") // the command of another saga has dropped that plan

	appendPlanEvent(t, app, "plan-7", planDropped{})
	appendPlanEvent(t, app, "plan-own", planDropped{})
	wantStuck("keyed ada, keyed bob, missing 7, missing own, own 7")
	livetest.Eventually(t, "the event is logged", func() bool { return strings.Contains(log.String(), "declare it with ReactKey") })
	e, err := admin.Explain(t.Context(), app.Pool, "missing", "7")
	if err != nil || !e.Stuck || !strings.Contains(e.Sentence, "plan.dropped is in the stream that started the instance") || !strings.Contains(e.Text, "ReactKey") {
		t.Fatalf("got %q, %v; want the event and the remedy", e.Sentence, err)
	}

	operator, applied := operate(t, app)
	step := e.Problems[0].Step
	applied(operator.Answer(t.Context(), admin.Of("missing", "7"), step, admin.HandAnswer{Type: "plan.dropped", Payload: []byte("{}")}))
	applied(operator.Answer(t.Context(), admin.Of("keyed", "ada"), step, admin.HandAnswer{}))
	wantStuck("keyed bob, missing own, own 7")
	awaitRow(t, app, "daybook.sagas WHERE saga = 'missing' AND key = '7' AND state = 'completed'")
}

func TestLateOrUnknownCancellationIsNotSilent(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	var log livetest.LogBuffer
	var refusals callLog[membership]
	gate := make(chan struct{})
	tooLate := func(ctx context.Context, m membership, call saga.Invocation) (struct{}, error) {
		select {
		case <-gate:
		case <-ctx.Done():
		}
		if refusals.add(m, call) == 1 {
			return struct{}{}, bus.Permanent(errors.New("the mail server rejects it"))
		}
		return struct{}{}, nil
	}
	byStream := saga.KeyOf(func(e saga.Event[planDropped]) string { return e.Stream.ID })
	app := daybooktest.Start(t, daybook.Config{Logger: log.Logger()}, func(app *daybook.App) {
		app.Sagas(saga.Define(saga.Process[membership]{
			Name: "membership", Version: 1, Events: planEvents, Start: saga.StartOn(startMembership),
			CancelOn:      []saga.Answer[membership]{saga.OnKey(byStream, func(m membership, _ saga.Event[planDropped]) membership { return m })},
			CancelRefused: saga.Call(tooLate, nil),
			Steps:         []saga.Step[membership]{{Name: "admit", Do: saga.Call(new(callLog[membership]).record, nil), Pivot: true}},
		}))
	})
	appendPlanEvent(t, app, "plan-7", planChosen{})
	appendPlanEvent(t, app, "plan-8", planDropped{})
	app.Settle(t)
	livetest.Eventually(t, "the request is logged", func() bool { return strings.Contains(log.String(), "CancelOn has no instance") })

	appendPlanEvent(t, app, "plan-7", planDropped{})
	awaitRow(t, app, "daybook.sagas s WHERE state = 'completed' AND "+strings.ReplaceAll(flow.OpenAfterEndSQL, "{schema}", "daybook"))
	close(gate)
	awaitRow(t, app, "daybook.sagas WHERE stuck_step = 'cancel_refused'")
	appendPlanEvent(t, app, "plan-7", planChosen{})
	awaitRow(t, app, "daybook.sagas WHERE run = 2 AND state = 'completed'")
	operator, applied := operate(t, app)
	applied(operator.Retry(t.Context(), admin.Of("membership", "7"), ""))
	awaitRow(t, app, "daybook.sagas WHERE run = 1 AND state = 'completed' AND waits_since IS NULL")
	if n := strings.Count(log.String(), "CancelOn has no instance"); n != 1 {
		t.Errorf("got %d log lines about requests without an instance, want 1", n)
	}
}
