package delivery

import (
	"testing"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

func TestLocalTopicsNeverReachTheBroker(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newRelayFixture(t)
	w.enqueue("commands", "a", 1, 2)
	stop := w.start(w.relay(newRejectingBroker(rejectPayload("a", "1")), Config{Classify: permanent}))
	w.waitPublished()
	stop()
	if w.blockedKeys("parked") != 1 {
		t.Fatal("the key is not parked before its topic becomes local")
	}

	for i, topic := range []string{"commands", "saga-a-replies", "saga-replies", "commands2"} {
		w.enqueue(topic, "a", 3+i, 3+i)
	}
	b := &rejectingBroker{}
	w.start(w.relay(b, Config{LocalTopics: []string{"commands", "saga-*-replies"}, HeadTopics: []string{"commands"}}))
	w.waitPublished()
	w.redrive("commands", "a")
	livetest.Eventually(t, "the key is released", func() bool { return w.blockedKeys("") == 0 })
	checkEqual(t, "published", b.payloads("a"), []string{"5", "6"})
	if n := len(b.all()); n != 2 {
		t.Errorf("the broker got %d messages, heads and markers, want 2", n)
	}
	if !relayQuery[bool](w, "SELECT EXISTS (SELECT FROM daybook.outbox_tails WHERE topic = 'saga-a-replies')") {
		t.Error("the local topic has no tail, so a subscription would skip its message")
	}
}
