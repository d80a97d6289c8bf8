package admin

import (
	"encoding/json"
	"errors"
	"math"
	"strings"
	"sync"
	"testing"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// Invalid input is rejected with a short error before anything is written.
func TestOperatorRejectsInvalidInput(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newListFixture(t)
	ctx, o, one := t.Context(), w.operator(), Of("checkout", "k01")
	huge := strings.Repeat("x", 5<<20)
	pauseAs := func(actor, reason string) error {
		_, err := Operator{DB: w.pool, Actor: actor, Reason: reason}.Pause(ctx, one)
		return err
	}
	retry := func(s Selection, step string) error { _, err := o.Retry(ctx, s, step); return err }
	answer := func(a HandAnswer) error { _, err := o.Answer(ctx, one, "pay", a); return err }
	list := func(f Filter) error { _, err := List(ctx, w.pool, f); return err }
	for name, c := range map[string]struct {
		err   error
		field string
	}{
		"no actor":                {pauseAs(" \t", "x"), "Operator.Actor"},
		"a long actor":            {pauseAs(huge, "x"), "5242880 bytes, more than 200"},
		"no reason":               {pauseAs("ann", " \n "), "Operator.Reason"},
		"a long reason":           {pauseAs("ann", huge), "5242880 bytes, more than 4000"},
		"NUL in the reason":       {pauseAs("ann", "a\x00"), "Operator.Reason"},
		"invalid UTF-8":           {pauseAs("ann", "a\xff"), "Operator.Reason"},
		"a long key":              {retry(Of("checkout", huge), ""), "5242880 bytes, more than 400"},
		"an empty key":            {retry(Of("checkout", "k01", ""), ""), "saga or key"},
		"no saga":                 {retry(Of("", "k01"), ""), `saga "" is empty`},
		"a long saga":             {retry(Of(huge, "k01"), ""), "5242880 bytes, more than 400"},
		"a long step":             {retry(one, huge), "step"},
		"NUL in the step":         {retry(one, "\x00"), "step"},
		"a long type":             {answer(HandAnswer{Type: huge, Payload: json.RawMessage(`{}`)}), "HandAnswer.Type"},
		"a long payload":          {answer(HandAnswer{Type: "x", Payload: json.RawMessage(`"` + huge + `"`)}), "HandAnswer.Payload"},
		"an unstored reason":      {retry(Matching(Filter{Saga: "checkout", Reason: ReasonOutboxBlocked}), ""), "is not stored with instances"},
		"a long filter reason":    {list(Filter{Saga: "checkout", Reason: huge}), "Filter.Reason"},
		"a long state":            {list(Filter{Saga: "checkout", State: huge}), "Filter.State"},
		"a long cursor":           {list(Filter{Saga: "checkout", After: huge}), "Filter.After"},
		"an unknown stage":        {list(Filter{Saga: "checkout", Stuck: true, After: listCursor{Order: "nothing"}.String()}), "Filter.After"},
		"a negative partition":    {list(Filter{Saga: "checkout", Stuck: true, After: listCursor{Order: "commands", Partition: -1}.String()}), "Filter.After"},
		"another filter's cursor": {list(Filter{Saga: "checkout", Reason: ReasonPaused, After: listCursor{Order: "overdue"}.String()}), "Filter.After"},
		"a run out of range":      {func() error { _, err := Explain(ctx, w.pool, "checkout", "k01", OfRun(math.MaxInt32+1)); return err }(), "OfRun"},
		"NUL in the key":          {func() error { _, err := Explain(ctx, w.pool, "checkout", "\x00"); return err }(), "saga or key"},
		"NUL in the saga":         {func() error { _, err := Plans(ctx, w.pool, "\x00", false); return err }(), "saga"},
	} {
		if !errors.Is(c.err, eventstore.ErrInvalid) || !strings.Contains(c.err.Error(), c.field) || len(c.err.Error()) > 1000 || strings.Contains(c.err.Error(), "SQLSTATE") {
			t.Errorf("%s: got %.500v, want a short ErrInvalid with %q", name, c.err, c.field)
		}
	}
	// An unknown instance comes with suggestions.
	for _, c := range []struct{ saga, key, want string }{
		{"other", "k01", `the nearest keys are "k"`}, {"none", "k01", `sagas with instances are "checkout", "other"`}, {"checkout", "k", `the nearest keys are "k01", "k02"`},
	} {
		if err := retry(Of(c.saga, c.key), ""); !errors.Is(err, ErrNoInstance) || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s %s: got %v, want ErrNoInstance with %s", c.saga, c.key, err, c.want)
		}
	}
	if _, err := o.CancelPlan(ctx, uuid.Nil); !errors.Is(err, ErrNoPlan) {
		t.Error(err)
	}
	var plans int
	if err := w.pool.QueryRow(ctx, `SELECT count(*) FROM daybook.saga_plans`).Scan(&plans); err != nil || plans != 0 {
		t.Errorf("got %d plans, %v; want none", plans, err)
	}
	// Control characters are stored unchanged. They are replaced only for display.
	if plan, err := (Operator{DB: w.pool, Actor: "a\x1bb", Reason: "\x1b[2J\r\nred"}).Pause(ctx, one); err != nil || plan.Reason != "\x1b[2J\r\nred" {
		t.Errorf("got %+v, %v; want the reason unchanged", plan, err)
	}
}

// When several operators act on the same instances at once, one plan is stored and the other operators are refused.
func TestConcurrentOperatorsStoreOnePlan(t *testing.T) {
	t.Parallel()
	w := newListFixture(t)
	const operators = 6
	var all sync.WaitGroup
	errs := make([]error, operators)
	for n := range operators {
		all.Go(func() {
			_, errs[n] = w.operator().Pause(t.Context(), Of("checkout", "k01", "k02", "k01"))
		})
	}
	all.Wait()
	successes := 0
	for _, err := range errs {
		switch {
		case err == nil:
			successes++
		case !errors.Is(err, ErrOperatorRefused) || !strings.Contains(err.Error(), "2 instances are in plans that are running"):
			t.Errorf("got %v, want a refusal because of the running plan", err)
		}
	}
	plans, err := Plans(t.Context(), w.pool, "checkout", true)
	if err != nil || successes != 1 || len(plans) != 1 || plans[0].Items != 2 {
		t.Errorf("got %d successes, error %v and plans %+v; want one plan of 2 instances", successes, err, plans)
	}
}

// An instance can be stuck at a late success of an item whose step and key both have the greatest length.
func TestOperatorCanNameTheLongestStep(t *testing.T) {
	t.Parallel()
	step := flow.LateStep + flow.ItemStep(strings.Repeat("s", 48), strings.Repeat("k", 200))
	if _, err := newListFixture(t).operator().Answer(t.Context(), Of("checkout", "k01"), step, HandAnswer{}); err != nil {
		t.Error(err)
	}
}
