package sagamanager

import (
	"testing"

	"github.com/daybook-go/daybook/internal/saga/flow"
)

func TestManagerRunsSaga(t *testing.T) {
	t.Parallel()
	w := newScriptFixture(t, script(1))
	m := w.manager(fastConfig(), script(1))
	w.start(m)
	w.open("a", "send one", "timer late 1h")
	w.awaitInputs("a", 1, "opened")
	one := commandID("script", "a", 1, "one", 1)
	w.sender.reply(one, flow.ReplyDone)
	w.awaitInputs("a", 1, "opened; reply one done")
	w.answer(one, "send two", "timer soon 1ms")
	w.awaitInputs("a", 1, "opened; reply one done; answered one; timer soon")
	w.poke("a", "complete")
	w.awaitValue("the final state", "completed", "SELECT state FROM daybook.sagas WHERE key = 'a'")
	if n := w.queryInt("SELECT count(*) FROM daybook.timers"); n != 0 {
		t.Errorf("got %d timers, want 0", n)
	}
	if got := w.queryText("SELECT string_agg(step || ' ' || state, ', ' ORDER BY step) FROM daybook.saga_commands"); got != "one done, two sent" {
		t.Errorf("got commands %s, want one done, two sent", got)
	}
	if got := w.queryText("SELECT min(actor) FROM sent"); got != "saga:script" {
		t.Errorf("got actor %q, want saga:script", got)
	}
}
