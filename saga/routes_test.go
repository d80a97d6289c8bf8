package saga_test

import (
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/saga"
)

func TestChangedRoutes(t *testing.T) {
	t.Parallel()
	type (
		state   struct{}
		asked   struct{}
		yes     struct{}
		no      struct{}
		answers = []saga.Answer[state]
	)
	events := eventstore.NewCatalog(eventstore.TypeOf[asked]("asked"), eventstore.TypeOf[yes]("yes"), eventstore.TypeOf[no]("no"))
	foldYes := func(s state, _ saga.Event[yes]) state { return s }
	causedYes := answers{saga.On(foldYes)}
	keyedYes := answers{saga.OnKey(saga.KeyOf(func(e saga.Event[yes]) string { return e.Stream.ID }), foldYes)}
	causedNo := answers{saga.On(func(s state, _ saga.Event[no]) state { return s })}
	send := saga.Send(func(state) (string, asked) { return "1", asked{} })
	define := func(succeeded, refused answers) flow.Parts {
		parts, err := flow.PartsOf(saga.Define(saga.Process[state]{
			Name: "question", Version: 1, Events: events, Start: saga.StartOn(func(saga.Event[asked]) state { return state{} }),
			Steps: []saga.Step[state]{{Name: "ask", Do: send, Undo: send, Deadline: time.Hour, Succeeded: succeeded, Refused: refused}},
		}))
		if err != nil {
			t.Fatal(err)
		}
		return parts
	}
	for name, c := range map[string]struct {
		before, after flow.Parts
		step          flow.StepState
		want          string
	}{
		"another type":     {define(causedYes, nil), define(causedNo, nil), flow.Waiting, `"yes" as the success`},
		"swapped meanings": {define(causedYes, causedNo), define(causedNo, causedYes), flow.RetryLater, `"no" as the refusal`},
		"lost key":         {define(keyedYes, nil), define(causedYes, nil), flow.Waiting, `"yes" by key`},
		"gained key":       {define(causedYes, nil), define(keyedYes, nil), flow.Waiting, ""},
		"added refusal":    {define(causedYes, nil), define(causedYes, causedNo), flow.Waiting, ""},
		"finished step":    {define(causedYes, nil), define(causedNo, nil), flow.Done, ""},
	} {
		i := &flow.Instance{
			State: flow.Running, Steps: []flow.Step{{Name: "ask", State: c.step}},
			Extra: map[string]string{flow.RoutesExtra: flow.EncodeRoutes(c.before.Machine.(flow.Router).Routes())},
		}
		got := flow.NewRouteCheck(c.after, []flow.Parts{c.after}, c.before.Types()).Change(i)
		if !strings.Contains(got, c.want) || c.want == "" && got != "" {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
