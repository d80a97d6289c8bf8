package delivery

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/outbox/deadletter"
)

// A relay that waits at Config.MaxParked still processes discards and redrives.
func TestRelayRedrivesAtKeyLimit(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newRelayFixture(t)
	keys := keysIn(11, 64, 4)
	var fixed atomic.Bool
	b := newRejectingBroker(func(got outbox.Received) error {
		if got.Kind.IsMessage() && (got.PartitionKey != keys[1] || !fixed.Load()) {
			return errTooLarge
		}
		return nil
	})
	for _, key := range keys[:2] {
		w.enqueue("t", key, 1, 2)
	}
	r := w.relay(b, Config{Classify: permanent, MaxParked: 2})
	w.start(r)
	livetest.Eventually(t, "two keys are blocked", func() bool { return w.blockedKeys("") == 2 })
	w.enqueue("t", keys[2], 1, 2)
	waits := func() bool { h := r.Health(t.Context()); return !h.Ready && h.State == "waiting" }
	livetest.Eventually(t, "the relay waits", waits)
	letter := relayQuery[uuid.UUID](w, "SELECT letter FROM daybook.letters WHERE sequence = $1", keys[0])
	discarded := relayQuery[int64](w, "SELECT position FROM daybook.letters WHERE letter = $1", letter)
	if _, err := w.deadLetters().Discard(context.Background(), deadletter.One(letter), deadletter.Options{Actor: "ada", Reason: "too large"}); err != nil {
		t.Fatal(err)
	}
	// The key's next message is rejected too, and becomes its dead letter.
	livetest.Eventually(t, "the key's next message is attempted", func() bool {
		return relayQuery[int](w, "SELECT count(*)::int FROM daybook.letters WHERE sequence = $1 AND position > $2", keys[0], discarded) == 1
	})
	fixed.Store(true)
	w.redrive("t", keys[1])
	livetest.Eventually(t, "one key is released and another is blocked", func() bool {
		return w.blockedKeys("") == 2 && relayQuery[int](w, "SELECT count(*)::int FROM daybook.parked WHERE sequence = $1", keys[2]) == 1
	})
	checkEqual(t, "the redriven key", b.payloads(keys[1]), []string{"1 again", "2 again"})
	w.enqueue("t", keys[3], 1, 2)
	livetest.Eventually(t, "the relay waits again", waits)
	b.acceptAll()
	w.waitPublished()
	checkEqual(t, "the last key", b.payloads(keys[3]), []string{"1", "2"})
}

// A relay commits its blocked keys before it waits at Config.MaxParked, even in the middle of a page, so that operators
// can act on them.
func TestRelayCommitsBlockedKeysBeforeWaiting(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newRelayFixture(t)
	const room = 3
	keys := keysIn(11, 64, 8)
	b := newRejectingBroker(func(got outbox.Received) error {
		if got.Kind.IsMessage() && got.PartitionKey != keys[1] {
			return errTooLarge
		}
		return nil
	})
	for i, key := range keys {
		for _, topic := range []string{"t", "u"}[:1+i%2] {
			w.enqueue(topic, key, 1, 2)
		}
	}
	r := w.relay(b, Config{Classify: permanent, MaxParked: room})
	w.start(r)
	livetest.Eventually(t, "the relay waits", func() bool { h := r.Health(t.Context()); return !h.Ready && h.State == "waiting" })
	open := func() int {
		return relayQuery[int](w, "SELECT count(*)::int FROM daybook.letters WHERE state = 'parked'")
	}
	livetest.Eventually(t, "the blocked keys are committed", func() bool { return open() == room && w.blockedKeys("parked") == room })
	checkEqual(t, "the accepted key", b.payloads(keys[1]), []string{"1", "2", "1", "2"}[:len(b.payloads(keys[1]))])
	// Each discard makes room for more keys, until every message has been rejected.
	const rejected = 20 // the messages of seven keys, three of them on two topics
	discarded := func() int {
		return relayQuery[int](w, "SELECT count(*)::int FROM daybook.letters WHERE state = 'discarded'")
	}
	for round := 0; round < 40 && discarded() < rejected; round++ {
		if _, err := w.deadLetters().Discard(context.Background(), deadletter.Matching(deadletter.Filter{Consumer: relayName, State: deadletter.Parked}),
			deadletter.Options{Actor: "ada", Reason: "too large"}); err != nil {
			t.Fatal(err)
		}
		livetest.Eventually(t, "more keys are parked or none is left", func() bool {
			return open() > 0 || discarded() >= rejected
		})
	}
	w.waitPublished()
	if n := discarded(); n != rejected {
		t.Errorf("discarded %d messages, want %d", n, rejected)
	}
}

// A head that was rejected because of its topic is published when the topic recovers, even without new messages.
func TestRelayRetriesRejectedHeads(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newRelayFixture(t)
	var works atomic.Bool
	var refused atomic.Int32
	b := newRejectingBroker(func(got outbox.Received) error {
		if got.Topic == "followed" && !works.Load() {
			refused.Add(1)
			return errTooLarge
		}
		return nil
	})
	w.start(w.relay(b, Config{HeadTopics: []string{"followed"}}))
	w.send(1, "other", 11)
	w.waitPublished()
	livetest.Eventually(t, "heads are rejected", func() bool { return refused.Load() > 0 })
	head := w.head()
	works.Store(true)
	w.waitAllPartitions(&b.recordingBroker, "followed", head)
}

// A message counts from the time the broker accepted it, not from the time that was recorded.
func TestAcceptTimesIgnoreEarlierMessages(t *testing.T) {
	t.Parallel()
	l := newQueueSet(1, newEncoder(uuid.New(), "daybook"), &recordingBroker{}, silentWatchdog())
	var took acceptTimes
	l.add(job{topic: "other", position: eventstore.PositionAt(7)})
	if _, _, err := l.publishRound(t.Context()); err != nil {
		t.Fatal(err)
	}
	began := time.Now()
	took.record(l)
	if took.otherTopicSince("refused", began) {
		t.Error("an earlier message counts as accepted since began")
	}
	if !took.otherTopicSince("refused", began.Add(-time.Minute)) || took.otherTopicSince("other", began.Add(-time.Minute)) {
		t.Error("want the message to count only for other topics")
	}
}
