package sagamanager

import (
	"strings"
	"testing"

	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// A reply that cannot be stored becomes a dead letter, and later replies are still applied.
func TestUnwritableReplyIsParked(t *testing.T) {
	t.Parallel()
	w := newScriptFixture(t, script(1))
	w.start(w.manager(fastConfig(), script(1)))
	for _, key := range []string{"x", "y"} {
		w.open(key, "send pay")
		w.awaitInputs(key, 1, "opened")
	}
	w.exec("ALTER TABLE daybook.saga_commands ADD CONSTRAINT poison CHECK (key <> 'x' OR state = 'sent')")
	w.sender.reply(commandID("script", "x", 1, "pay", 1), flow.ReplyDone)
	w.sender.reply(commandID("script", "y", 1, "pay", 1), flow.ReplyDone)
	w.awaitInputs("y", 1, "opened; reply pay done")
	w.awaitValue("the dead letter", "saga-script-replies parked", "SELECT coalesce((SELECT consumer || ' ' || state FROM daybook.letters), '')")
	if got := w.inputs("x", 1); got != "opened" {
		t.Errorf("got inputs %q, want only the start event", got)
	}
}

// Resending a command whose row is missing makes only that instance stuck.
func TestResendOfMissingCommandFails(t *testing.T) {
	t.Parallel()
	w := newScriptFixture(t, script(1))
	w.start(w.manager(fastConfig(), script(1)))
	w.open("x", "send one")
	w.awaitInputs("x", 1, "opened")
	w.exec("DELETE FROM daybook.saga_commands")
	w.poke("x", "script again one")
	w.awaitValue("the stuck reason", "dead_letter", "SELECT stuck FROM daybook.sagas")
	if got := w.column("x", 1, "stuck_text"); !strings.Contains(got, "timer do again one failed 3 times") || !strings.Contains(got, "is not stored") {
		t.Errorf("got stuck text %q, want the timer's error about the missing command", got)
	}
}

// An instance whose buffered input fails, for any reason, blocks neither other instances nor operator plans.
func TestFailingBufferedInputBlocksNoOthers(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newScriptFixture(t, script(1))
	w.exec(`CREATE FUNCTION say_no() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE EXCEPTION 'no' USING ERRCODE = 'P0001'; END $$`)
	w.exec("CREATE TRIGGER no BEFORE INSERT ON sent FOR EACH ROW WHEN (NEW.step = 'odd') EXECUTE FUNCTION say_no()")
	w.start(w.manager(fastConfig(), script(1)))
	keys := strings.Split("abcd", "")
	for _, key := range keys {
		w.open(key)
		w.awaitInputs(key, 1, "opened")
	}
	w.awaitPlan(w.plan("pause", "", "", keys...))
	for _, key := range keys {
		op := "send odd"
		if key == "c" {
			op = "send even"
		}
		w.poke(key, op)
	}
	w.awaitValue("the buffered inputs", "4", "SELECT sum(held)::text FROM daybook.sagas")
	if got := w.awaitPlan(w.plan("resume", "", "", keys...)); !strings.HasPrefix(got, "4 done") {
		t.Errorf("got plan result %s, want 4 done", got)
	}
	w.awaitInputs("c", 1, "opened; poked")
	if got := w.awaitPlan(w.plan("pause", "", "", "a")); !strings.HasPrefix(got, "1 done") {
		t.Errorf("got plan result %s, want 1 done", got)
	}
	w.exec("DROP TRIGGER no ON sent")
	w.awaitInputs("b", 1, "opened; poked")
}
