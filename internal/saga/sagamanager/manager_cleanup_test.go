package sagamanager

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/saga"
)

// An ended instance is deleted after KeepEnded, with all its rows. A redelivered start event does not start it again.
// The next run of its key has a new number, and therefore new command IDs.
func TestEndedInstancesAreRemoved(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newScriptFixture(t, script(1), testReactor{})
	clock := &manualClock{at: noon}
	cfg := fastConfig()
	cfg.Clock, cfg.KeepEnded = clock.now, time.Hour
	stop := w.start(w.manager(cfg, script(1), testReactor{}))
	const n = 20
	for i := range n {
		w.open(fmt.Sprint("k", i), "send one", "complete")
	}
	w.open("live", "send one")
	w.awaitInputs("live", 1, "opened")
	w.awaitValue("the ended instances", fmt.Sprint(n), "SELECT count(*)::text FROM daybook.sagas WHERE ended_at IS NOT NULL")
	w.awaitValue("the reactor's commands", fmt.Sprint(n+1), "SELECT count(*)::text FROM daybook.saga_commands WHERE saga = 'again'")
	// All commands but one get a result. That one must be retained, so that a dispatcher can still execute it.
	ids := strings.Fields(w.queryText("SELECT string_agg(command::text, ' ' ORDER BY position) FROM daybook.saga_commands WHERE saga = 'again'"))
	for _, id := range ids[1:] {
		w.sender.reply(uuid.MustParse(id), flow.ReplyDone)
	}
	w.awaitValue("the commands without a result", "1", "SELECT count(*)::text FROM daybook.saga_commands WHERE saga = 'again' AND state = 'sent'")
	stop()
	clock.set(noon.Add(30 * time.Minute))
	w.start(w.manager(cfg, script(1), testReactor{}))() // KeepEnded has not passed yet
	if left := w.queryInt("SELECT count(*) FROM daybook.sagas"); left != n+1 {
		t.Fatalf("got %d instances before KeepEnded passed, want all of them", left)
	}
	clock.set(noon.Add(61 * time.Minute))
	stop = w.start(w.manager(cfg, script(1), testReactor{}))
	w.awaitValue("the remaining instances", "1", "SELECT count(*)::text FROM daybook.sagas")
	w.awaitValue("the reactor's remaining commands", ids[0], "SELECT string_agg(command::text, ' ') FROM daybook.saga_commands WHERE saga = 'again'")
	for _, table := range []string{"saga_history", "saga_commands"} {
		if got := w.queryText("SELECT string_agg(DISTINCT key, ', ') FROM daybook." + table + " WHERE saga = 'script'"); got != "live" {
			t.Errorf("%s has rows for the keys %s, want only live", table, got)
		}
	}
	stop()
	before := w.queryInt("SELECT count(*) FROM sent")
	w.exec("UPDATE daybook.segments SET floor = 0; DELETE FROM daybook.checkpoints")
	w.start(w.manager(cfg, script(1), testReactor{}))
	w.open("k1", "send one")
	w.awaitInputs("k1", 2, "opened")
	w.awaitValue("the sent commands", fmt.Sprint(before+2), "SELECT count(*)::text FROM sent")
	if got := w.queryInt("SELECT count(*) FROM daybook.sagas"); got != 2 {
		t.Errorf("got %d instances, want 2", got)
	}
	if got := w.queryInt("SELECT count(DISTINCT id) FROM sent"); got != before+2 {
		t.Errorf("want %d distinct command IDs, got %d", before+2, got)
	}
}

// Removing an instance would make the dispatcher skip its open command.
func TestEndedInstanceStaysWhileItsCommandIsOpen(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	def := saga.Define(saga.Flow[struct{}]{
		Name: "last", Version: 1, Events: scriptEvents, Start: saga.StartOn(func(saga.Event[opened]) struct{} { return struct{}{} }),
		Reactions: []saga.Reaction[struct{}]{saga.React(func(s struct{}, _ saga.Event[opened], fx *saga.Effects) struct{} {
			fx.Send("one", "", "one")
			fx.Complete()
			return s
		})},
	})
	w := newScriptFixture(t, def)
	clock := &manualClock{at: noon}
	cfg := fastConfig()
	cfg.Clock = clock.now
	cfg.KeepEnded = time.Hour
	stop := w.start(w.manager(cfg, def))
	w.open("answered")
	w.open("open")
	w.awaitValue("the ended instances", "2", "SELECT count(*)::text FROM daybook.sagas WHERE ended_at IS NOT NULL")
	w.sender.reply(commandID("last", "answered", 1, "one", 1), flow.ReplyDone)
	w.awaitValue("the commands without a result", "1", "SELECT count(*)::text FROM daybook.saga_commands WHERE state = 'sent'")
	stop()
	clock.set(noon.Add(2 * time.Hour))
	w.start(w.manager(cfg, def))
	w.awaitValue("the remaining instances", "open", "SELECT coalesce(string_agg(key, ' '), '') FROM daybook.sagas")
}
