package delivery

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"testing"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox"
)

// The broker rejects one of two keys in a partition. Relays are killed at successive messages, first while the key is
// being blocked and then while it is redriven. Each key's messages arrive in order, and a subscription applies each
// once.
func TestRelayKilledWhileKeyIsBlocked(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	const each, refused = 12, 4
	w := newRelayFixture(t)
	w.preventCleanup()
	keys := keysIn(7, 64, 2)
	for i := 1; i <= each; i++ { // the first key has payloads below 100, the second above
		w.enqueue("t", keys[0], i, i)
		w.enqueue("t", keys[1], 100+i, 100+i)
	}
	var tapes recorders
	last := func(opts, what string, is func() bool) {
		t.Helper()
		p := w.spawnRelay(t, tapes.add(), "", opts)
		livetest.Eventually(t, what, is)
		p.Kill()
		p.Wait()
	}
	const accepting = "300ms 8"
	refusing := fmt.Sprint(accepting, " ", refused)
	at, redriven := []int{3, 2*refused - 1, 2 * refused, 2*refused + 1, 2*refused + 3}, []int{1, 2, 3, 4, 5} // the marker, the message, and so on
	if testscale.Factor() < 1 {
		at, redriven = []int{2*refused - 1, 2*refused + 1}, []int{1, 2, 4}
	}
	for _, visit := range at {
		w.spawnRelay(t, tapes.add(), fmt.Sprintf("%s:%d:kill", atBroker, visit), refusing).Wait()
	}
	head := w.head()
	last(refusing, "everything is published or blocked", func() bool { return w.checkpoint() >= head })
	if w.blockedKeys("parked") != 1 || w.blockedKeys("") != 1 {
		t.Fatalf("got %d blocked keys, %d of them parked; want 1 and 1", w.blockedKeys(""), w.blockedKeys("parked"))
	}

	w.redrive("t", keys[0])
	for _, visit := range redriven {
		p := w.spawnRelay(t, tapes.add(), fmt.Sprintf("%s:%d:kill", atBroker, visit), accepting)
		p.Wait()
		if w.blockedKeys("") != 1 {
			t.Fatalf("the key was released by a relay that was killed at message %d", visit)
		}
	}
	last(accepting, "the key is released", func() bool { return w.blockedKeys("") == 0 })
	if n := relayQuery[int](w, "SELECT count(*)::int FROM daybook.redrives WHERE state = 'done'"); n != 1 {
		t.Error("the redrive is not done")
	}

	// Ignoring duplicates, a plain subscriber receives each key's messages in order.
	var sent []record
	for _, tape := range tapes.all() {
		sent = append(sent, tape...)
	}
	first := map[string][]int{}
	markers := 0
	for _, g := range sent {
		if g.Kind == outbox.KindSkip {
			markers++
		}
		if !g.Kind.IsMessage() {
			continue
		}
		n, err := strconv.Atoi(g.payload)
		if err != nil {
			t.Fatal(err)
		}
		if key := g.PartitionKey; !slices.Contains(first[key], n) {
			first[key] = append(first[key], n)
		}
	}
	for i, key := range keys {
		var want []int
		for n := 1; n <= each; n++ {
			want = append(want, 100*i+n)
		}
		if !slices.Equal(first[key], want) {
			t.Errorf("key %s: %v arrived, want %v", key, first[key], want)
		}
	}
	if markers < 2*(each-refused+1) {
		t.Errorf("got %d markers, want two per blocked message: one in its place and one before its redrive", markers)
	}
	seed := rand.Uint64()
	t.Logf("seed %d", seed)
	w.checkSubscription(sent, 2*each, seed)
}
