package admin

import (
	"context"
	"encoding/json"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/saga/store"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

func (w *fixture) operator() Operator {
	return Operator{DB: w.pool, Actor: "ann@desk", Reason: "the carrier is back"}
}

// items formats the items of a plan, such as "1 k03/1 open".
func (w *fixture) items(plan uuid.UUID) string {
	w.t.Helper()
	lines := livetest.QueryColumn[string](w.t, w.pool, `SELECT item || ' ' || key || '/' || run || ' ' || state FROM daybook.saga_plan_items WHERE plan = $1 ORDER BY item`, plan)
	return strings.Join(lines, ", ")
}

func TestOperatorActionsStorePlans(t *testing.T) {
	t.Parallel()
	w := newListFixture(t)
	o, ctx := w.operator(), t.Context()
	for _, c := range []struct {
		decide    func(Selection) (Plan, error)
		key       string
		action    string
		step      string
		arguments string
	}{
		{func(s Selection) (Plan, error) { return o.Retry(ctx, s, "pay") }, "k01", "retry", "pay", `{}`},
		{func(s Selection) (Plan, error) { return o.Answer(ctx, s, "pay", HandAnswer{Refused: true}) }, "k02", "answer", "pay", `{"refused":true}`},
		{
			func(s Selection) (Plan, error) {
				return o.Answer(ctx, s, "pay", HandAnswer{Type: "payment.taken", Payload: json.RawMessage(`{"receipt":"r1"}`)})
			}, "k03", "answer", "pay", `{"type":"payment.taken","payload":{"receipt":"r1"}}`,
		},
		{func(s Selection) (Plan, error) { return o.Cancel(ctx, s) }, "k05", "cancel", "", `{}`},
		{func(s Selection) (Plan, error) { return o.MarkUndone(ctx, s, "pay") }, "k06", "mark", "pay", `{}`},
		{func(s Selection) (Plan, error) { return o.Pause(ctx, s) }, "k07", "pause", "", `{}`},
		{func(s Selection) (Plan, error) { return o.Resume(ctx, s, true) }, "k09", "resume", "", `{"shift":true}`},
	} {
		plan, err := c.decide(Of("checkout", c.key))
		if err != nil {
			t.Fatalf("%s: %v", c.action, err)
		}
		arguments := livetest.QueryValue[string](t, w.pool, `SELECT convert_from(arguments, 'UTF8') FROM daybook.saga_plans WHERE plan = $1`, plan.ID)
		if plan.Action != c.action || plan.Step != c.step || arguments != c.arguments || plan.Actor != "ann@desk" || plan.Reason != "the carrier is back" ||
			plan.State != "running" || plan.Items != 1 || plan.Left() != 1 || plan.Waits != "no process runs the manager of checkout" || plan.Selection != `saga "checkout", "`+c.key+`"` {
			t.Errorf("%s: unexpected arguments %s or plan %+v", c.action, arguments, plan)
		}
		if got := w.items(plan.ID); got != "1 "+c.key+"/1 open" {
			t.Errorf("%s: got items %s, want one open item", c.action, got)
		}
	}
}

func TestPlansAreFrozen(t *testing.T) {
	t.Parallel()
	w := newListFixture(t)
	o, ctx := w.operator(), t.Context()
	stuck := Matching(Filter{Saga: "checkout", Stuck: true})
	p, err := o.Preview(ctx, stuck)
	if err != nil || p.Instances != 3 || p.Over+p.Planned != 0 || len(p.Examples) != 3 || p.Examples[0].Key != "k03" || p.Examples[0].Reason != flow.DeadLetter {
		t.Fatalf("got preview %+v, %v; want 3 instances, starting with k03", p, err)
	}
	o.Rate, o.Expect = 5, 3
	plan, err := o.Retry(ctx, stuck, "")
	if err != nil || plan.Items != 3 || plan.Rate != 5 || plan.Selection != `saga "checkout", stuck` {
		t.Fatalf("got plan %+v, %v; want 3 items at rate 5", plan, err)
	}
	const frozen = "1 k03/1 open, 2 k06/1 open, 3 k09/1 open"
	if got := w.items(plan.ID); got != frozen {
		t.Errorf("got items %s, want %s", got, frozen)
	}
	// An instance in a running plan cannot join another. A wider selection omits it.
	var refused *OperatorError
	if _, err := o.Retry(ctx, Of("checkout", "k03"), ""); !errors.As(err, &refused) || !errors.Is(err, ErrOperatorRefused) || !strings.Contains(err.Error(), "refused: 1 instance is in a plan that is running: see") {
		t.Errorf("got %v, want a refusal because of the running plan", err)
	}
	w.exec(`UPDATE daybook.sagas SET stuck = 'dead_letter', stuck_since = now() WHERE key = 'k10'`)
	if _, err := o.Retry(ctx, stuck, ""); !errors.As(err, &refused) || !strings.Contains(err.Error(), "4 instances are selected by now, not 3") {
		t.Errorf("got %v, want a refusal because Expect is exceeded", err)
	}
	o.Expect = 0
	second, err := o.Retry(ctx, stuck, "")
	if err != nil || w.items(second.ID) != "1 k10/1 open" || w.items(plan.ID) != frozen {
		t.Errorf("got items %s, %v; want only k10, and the first plan unchanged", w.items(second.ID), err)
	}

	// The manager executes two items, and one instance refuses.
	w.exec(`UPDATE daybook.saga_plan_items SET state = 'done', done_at = now() WHERE plan = $1 AND item = 1`, plan.ID)
	w.exec(`UPDATE daybook.saga_plan_items SET state = 'refused', result = 'it is not stuck any more', done_at = now() WHERE plan = $1 AND item = 2`, plan.ID)
	w.exec(`UPDATE daybook.saga_plans SET done = 1, refused = 1 WHERE plan = $1`, plan.ID)
	w.addConsumer(store.EventsConsumer("checkout"), "saga", 1, 0, time.Now().Add(time.Hour), noon)
	plan, err = ReadPlan(ctx, w.pool, plan.ID)
	if err != nil || plan.Left() != 1 || plan.Waits != "" || len(plan.Refusals) != 1 || plan.Refusals[0] != (PlanItem{"k06", 1, "it is not stuck any more"}) {
		t.Errorf("got %+v, %v; want one item left and the refusal of k06", plan, err)
	}
	plans, err := Plans(ctx, w.pool, "checkout", true)
	if err != nil || len(plans) != 2 || plans[0].ID != second.ID {
		t.Errorf("got %+v, %v; want 2 plans, newest first", plans, err)
	}

	// One operator waits for the plan while another cancels it.
	var reports []Plan
	waited := make(chan error, 1)
	begun := make(chan struct{}, 1)
	go func() {
		p, err := waitPlan(ctx, w.pool, plan.ID, time.Millisecond, func(p Plan) { reports = append(reports, p); begun <- struct{}{} }, nil)
		if err == nil && p.State != "cancelled" {
			err = errors.New(p.State)
		}
		waited <- err
	}()
	<-begun
	bob := Operator{DB: w.pool, Actor: "bob", Reason: "too early"}
	if plan, err = bob.CancelPlan(ctx, plan.ID); err != nil || plan.State != "cancelled" || plan.EndedBy != "bob" || plan.EndedWhy != "too early" {
		t.Errorf("got %+v, %v; want a plan cancelled by bob", plan, err)
	}
	if err := <-waited; err != nil || len(reports) != 2 {
		t.Errorf("got %v and %d reports, want no error and 2", err, len(reports))
	}
	if _, err := bob.CancelPlan(ctx, plan.ID); !errors.As(err, &refused) || !strings.Contains(err.Error(), "cancelled already") {
		t.Errorf("got %v, want a refusal of the second cancellation", err)
	}
	if plans, err = Plans(ctx, w.pool, "", true); err != nil || len(plans) != 1 {
		t.Errorf("got %+v, %v; want one running plan", plans, err)
	}
	if e, err := Explain(ctx, w.pool, "checkout", "k09"); err != nil || len(e.Actions) != 1 || e.Actions[0].State != "cancelled" {
		t.Errorf("got actions %+v, %v; want one cancelled action", e.Actions, err)
	}
	ended, cancel := context.WithCancel(ctx)
	cancel()
	if _, err := WaitPlan(ended, w.pool, second.ID, nil); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v, want context.Canceled", err)
	}
	if _, err := ReadPlan(ctx, w.pool, uuid.New()); !errors.Is(err, ErrNoPlan) {
		t.Errorf("got %v, want ErrNoPlan", err)
	}
	if _, err := bob.CancelPlan(ctx, uuid.New()); !errors.Is(err, ErrNoPlan) {
		t.Errorf("got %v, want ErrNoPlan", err)
	}
}

func TestOperatorErrors(t *testing.T) {
	t.Parallel()
	w := newListFixture(t)
	o, ctx := w.operator(), t.Context()
	retry := func(o Operator, s Selection) error { _, err := o.Retry(ctx, s, ""); return err }
	one := Of("checkout", "k01")
	for text, err := range map[string]error{
		"Operator.Actor":  retry(Operator{DB: w.pool, Reason: "x"}, one),
		"Operator.Reason": retry(Operator{DB: w.pool, Actor: "x"}, one),
		"Operator.Rate":   retry(Operator{DB: w.pool, Actor: "x", Reason: "x", Rate: -1}, one),
		"Operator.Expect": retry(Operator{DB: w.pool, Actor: "x", Reason: "x", Expect: -1}, one),
		"selects nothing": retry(o, Selection{}),
		"selects every":   retry(o, Matching(Filter{Saga: "checkout"})),
		"have ended":      retry(o, Matching(Filter{Saga: "checkout", State: "completed"})),
		"saga or key":     retry(o, Of("checkout", "")),
		"HandAnswer.Type": func() error {
			_, err := o.Answer(ctx, one, "pay", HandAnswer{Payload: json.RawMessage(`{}`)})
			return err
		}(),
		"HandAnswer.Payload": func() error {
			_, err := o.Answer(ctx, one, "pay", HandAnswer{Type: "x", Payload: json.RawMessage(`{`)})
			return err
		}(),
		"name the step that the answer is for": func() error { _, err := o.Answer(ctx, one, "", HandAnswer{}); return err }(),
		"name the step that was undone":        func() error { _, err := o.MarkUndone(ctx, one, ""); return err }(),
	} {
		if !errors.Is(err, eventstore.ErrInvalid) || !strings.Contains(err.Error(), text) {
			t.Errorf("got %v, want ErrInvalid with %q", err, text)
		}
	}
	if err := retry(Operator{Actor: "x", Reason: "x"}, one); err == nil || !strings.Contains(err.Error(), "DB is nil") {
		t.Errorf("got %v, want an error about the nil DB", err)
	}
	if err := retry(o, Of("checkout", "k04")); !errors.Is(err, ErrOperatorRefused) || !strings.Contains(err.Error(), "1 instance has ended") {
		t.Errorf("got %v, want a refusal because the instance has ended", err)
	}
	for _, c := range []struct {
		p    Preview
		want string
	}{
		{Preview{Instances: 3}, ""},
		{Preview{Over: 2}, "2 instances have ended"},
		{Preview{Planned: 2}, "2 instances are in plans that are running"},
		{Preview{Over: 1, Planned: 1}, "1 instance has ended, 1 is in a plan that is running"},
	} {
		if got := c.p.LeftOut(); got != c.want {
			t.Errorf("%+v: got %q, want %q", c.p, got, c.want)
		}
	}
	var missing *NoInstanceError
	if err := retry(o, Of("checkout", "k01", "k99")); !errors.As(err, &missing) || missing.Key != "k99" {
		t.Errorf("got %v, want a NoInstanceError for k99", err)
	}
	if err := retry(o, Matching(Filter{Saga: "other", Stuck: true})); !errors.Is(err, ErrNoInstance) {
		t.Errorf("got %v, want ErrNoInstance", err)
	}
	var plans int
	if err := w.pool.QueryRow(ctx, `SELECT count(*) FROM daybook.saga_plans`).Scan(&plans); err != nil || plans != 0 {
		t.Errorf("got %d plans, %v; want none", plans, err)
	}
}
