package sagamanager

import (
	"testing"

	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// An operator can skip a failing input that is identified only by its cause code, or, in a row from an older release,
// only by its text.
func TestSkipFindsCauseByCodeOrText(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newScriptFixture(t, script(1))
	w.start(w.manager(fastConfig(), script(1)))
	for key, change := range map[string]string{"reworded": "stuck_text = 'other words'", "old": "progress = '{}'"} {
		w.startWithFailingInput(key)
		mustEqual(t, w.column(key, 1, "convert_from(progress, 'UTF8')::json #>> '{cause,code}'"), "input_failed")
		w.exec("UPDATE daybook.sagas SET "+change+" WHERE key = $1", key)
		w.awaitPlan(w.plan(flow.ActionSkip, "", "", key))
		w.awaitInputs(key, 1, "opened; poked")
		mustEqual(t, w.queryInt("SELECT count(*) FROM daybook.saga_history WHERE kind = 'stuck' AND key = $1", key), 1)
	}
}

func TestCauseOfRowsWithAndWithoutACode(t *testing.T) {
	t.Parallel()
	timer, input := flow.Cause{Code: flow.TimerFailed, Timer: "pay/retry"}, flow.Cause{Code: flow.InputFailed}
	byTimer, byInput := timer.Failure(3, errScript, noon), input.Failure(3, errScript, noon)
	mustEqual(t, byTimer.Text, "timer pay/retry failed 3 times: as the script says")
	mustEqual(t, byInput.Text, "what was kept for it failed 3 times: as the script says")
	stored := flow.WithCause([]byte(`{"steps":[]}`), flow.Stuck{}, timer)
	mustEqual(t, flow.CauseOf(flow.Stuck{Reason: flow.DeadLetter, Text: "other words"}, stored), timer)
	mustEqual(t, flow.CauseOf(flow.Stuck{}, stored), flow.Cause{})
	mustEqual(t, flow.CauseOf(flow.Stuck{Reason: flow.DeadLetter, Step: "pay", Text: byInput.Text}, stored), flow.Cause{})

	withoutCode := []byte(`{"steps":[]}`)
	mustEqual(t, flow.CauseOf(byInput, withoutCode), input)
	mustEqual(t, flow.CauseOf(byTimer, withoutCode), timer)
}
