package admin

import (
	"strings"
	"testing"

	"github.com/daybook-go/daybook/internal/saga/flow"
)

// The dispatcher's reason covers only the last delivery of a command.
func TestDroppedCommandMayHaveHadAnEffect(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.addInstance(flow.Running, waiting("take-payment", after(5)))
	id := w.send("take-payment", flow.Do, "TakePayment", "42", after(5))
	for state, code := range map[string]string{"refused": "saga_over", "failed": "target_hung", "expired": ""} {
		w.exec(`DELETE FROM daybook.operations`)
		w.exec(`UPDATE daybook.saga_commands SET state = 'sent', replied_at = NULL`)
		w.storeResult(id, state, code, "the command was not executed", after(6))
		stored := w.explain(after(10))
		w.receiveResult(id, after(7))
		for _, e := range []Explanation{stored, w.explain(after(10))} {
			if !strings.Contains(e.Sentence, "the command was dropped; an earlier attempt may have had an effect") {
				t.Errorf("%s: got %s, want no claim that the command never ran", state, e)
			}
		}
	}
}
