package outbox

import (
	"testing"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

func TestLocalTopicsNeverReachTheBroker(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newRelayWorld(t)
	w.enqueue("commands", "a", 1, 2)
	stop := w.start(w.relay(newPicky(isNumber("a", "1")), Config{Classify: permanent}))
	w.sent()
	stop()
	if w.aside("parked") != 1 {
		t.Fatal("the key is not parked before its topic becomes local")
	}

	for i, topic := range []string{"commands", "saga-a-replies", "saga-replies", "commands2"} {
		w.enqueue(topic, "a", 3+i, 3+i)
	}
	b := &picky{}
	w.start(w.relay(b, Config{LocalTopics: []string{"commands", "saga-*-replies"}, HeadTopics: []string{"commands"}}))
	w.sent()
	w.redrive("commands", "a")
	livetest.Eventually(t, "the key is released", func() bool { return w.aside("") == 0 })
	same(t, "published", b.effects("a"), []string{"5", "6"})
	if n := len(b.all()); n != 2 {
		t.Errorf("the broker got %d messages, heads and markers, want 2", n)
	}
	if !relayAsk[bool](w, "SELECT EXISTS (SELECT FROM daybook.outbox_tails WHERE topic = 'saga-a-replies')") {
		t.Error("the local topic has no tail, so a subscription would skip its message")
	}
}
