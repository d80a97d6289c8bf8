package sagamanager

import (
	"strings"
	"testing"

	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/saga"
)

func TestInputForARenamedStepOrTimerFails(t *testing.T) {
	t.Parallel()
	all := greeters(1, undeclared)
	process, machine := all[2], all[3]
	reply := flow.Input{Reply: &flow.Reply{State: flow.ReplyDone}, Origin: flow.Origin{Step: "old", Direction: flow.Do, Intent: 1}}
	for name, c := range map[string]struct {
		definition saga.Definition
		instance   flow.Instance
		input      flow.Input
		fails      bool
	}{
		"waiting step":   {process, flow.Instance{State: flow.Running, Steps: []flow.Step{{Name: "old", State: flow.Waiting}}}, reply, true},
		"finished step":  {process, flow.Instance{State: flow.Running, Steps: []flow.Step{{Name: "old", State: flow.Done}}}, reply, true},
		"early answer":   {process, flow.Instance{State: flow.Running, Extra: map[string]string{flow.EarlyExtra + "old": "{}"}}, reply, true},
		"flow timer":     {machine, flow.Instance{State: flow.Running}, flow.Input{Timer: "old"}, true},
		"skipped step":   {process, flow.Instance{State: flow.Running, Steps: []flow.Step{{Name: "old", State: flow.Skipped}}}, reply, false},
		"ended instance": {process, flow.Instance{State: flow.Completed, Steps: []flow.Step{{Name: "old", State: flow.Done}}}, reply, false},
	} {
		parts, err := flow.PartsOf(c.definition)
		if err != nil {
			t.Fatal(err)
		}
		_, err = parts.Machine.React(t.Context(), newFakeSender(), &c.instance, c.input)
		if (err != nil) != c.fails || c.fails && !strings.Contains(err.Error(), `"old": restore it`) {
			t.Errorf("%s: error %v, want failure %t", name, err, c.fails)
		}
	}
}
