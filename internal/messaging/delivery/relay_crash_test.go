package delivery

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// A relay is killed repeatedly at each probe point. Every message arrives in order, and duplicates are identical.
func TestRelayKilledAtEveryProbePoint(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	const page = 20
	rounds, n := 4, max(testscale.N(5000)/4, 125) // enough messages to reach every kill point
	if testscale.Factor() < 1 {
		rounds = 2
	}
	for _, point := range []string{"taken", atBroker, probePublished, probeCommitted} {
		t.Run(point, func(t *testing.T) {
			t.Parallel()
			w := newRelayFixture(t)
			w.preventCleanup()
			var tapes recorders
			for round := range rounds {
				for p := range 5 {
					w.send(n/10, "t", p)
					w.append("routed", fmt.Sprint("s", p), 1+n/10)
				}
				visit := 1
				switch point {
				case atBroker:
					visit = 40 + 30*round
				case probePublished, probeCommitted:
					visit = 1 + round
				}
				w.spawnRelay(t, tapes.add(), fmt.Sprintf("%s:%d:kill", point, visit), fmt.Sprint("300ms ", page)).Wait()
			}
			w.append("routed", "last", 1)
			livetest.WantLeasesEndWithin(t, w.pool, 300*time.Millisecond)
			last := w.spawnRelay(t, tapes.add(), "", "1h 100") // losing a short lease would repeat a page
			w.waitPublished()
			last.Kill()
			last.Wait()
			if got, want := checkWithDuplicates(t, tapes.all()...), w.storedCount(); got != want {
				t.Errorf("%d messages arrived, want %d", got, want)
			}
			least, most := 0, 0
			switch point {
			case atBroker, probePublished:
				least, most = 1, math.MaxInt
			case probeCommitted: // the segment that committed repeats nothing; each of the others may repeat a page
				most = rounds * (segmentCount - 1) * page
			}
			if repeated := tapes.messages() - w.storedCount(); repeated < least || repeated > most {
				t.Errorf("%d messages were repeated, want %d to %d", repeated, least, most)
			}
		})
	}
}

// Relays are killed at random times, while a second relay is always running.
func TestRelaysKilledAtRandom(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	seed := rand.Uint64()
	t.Logf("seed %d", seed)
	random := rand.New(rand.NewPCG(seed, 1))
	w := newRelayFixture(t)
	w.preventCleanup()
	var tapes recorders
	var standby *livetest.Process
	for range testscale.N(60) {
		p := standby
		standby = w.spawnRelay(t, tapes.add(), "", "200ms 7")
		standby.WaitForLine("running")
		for range 10 {
			w.send(1+random.IntN(5), "t", random.IntN(6))
		}
		<-time.After(time.Duration(random.IntN(80)) * time.Millisecond)
		if p != nil {
			p.Kill()
			p.Wait()
		}
	}
	w.waitPublished()
	standby.Kill()
	standby.Wait()
	if got, want := checkWithDuplicates(t, tapes.all()...), w.storedCount(); got != want {
		t.Errorf("%d messages arrived, want %d", got, want)
	}
}

// One of two relays is frozen in the middle of a page beyond its lease, and the other takes over. After resuming,
// the frozen relay cannot move the checkpoint, and its late messages are exact duplicates.
func TestRelayFrozen(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	const lease = time.Second
	w := newRelayFixture(t)
	w.preventCleanup()
	b, late := &recordingBroker{}, &recordingBroker{}
	w.append("routed", "s", 20)
	// One segment has all messages, so it is the one that freezes.
	partition := relayQuery[int](w, "SELECT partition::int FROM daybook.outbox")
	segment := partition * segmentCount / w.store.Outbox().Partitions()
	w.send(30, "t", partition)
	frozen := w.spawnRelay(t, late, atBroker+":15:stop", lease.String()+" 100")
	frozen.WaitForLine("at " + atBroker)
	livetest.WantLeasesEndWithin(t, w.pool, lease)
	stop := w.start(w.relay(b, Config{Lease: time.Hour})) // the takeover depends only on the frozen relay's lease
	w.waitPublished()
	w.send(10, "t", partition)
	w.waitPublished()
	owners := w.owners()
	before := len(late.messages())
	frozen.Resume()
	frozen.WaitForLine("awake")
	frozen.WaitForLine(fmt.Sprintf("segment=%d from=running", segment)) // by the fence or by rebalancing
	w.waitBalanced(2)                                                   // the resumed relay gets its share again
	livetest.Eventually(t, "the frozen relay's message arrives late", func() bool { return len(late.messages()) > before })
	w.send(10, "t", partition)
	w.waitPublished()
	if slices.Compact(slices.Sorted(slices.Values(owners)))[0] == "" || len(slices.Compact(owners)) != 1 {
		t.Errorf("got owners %q while one relay was frozen, want a single owner", owners)
	}
	stop()
	if got, want := checkWithDuplicates(t, b.all(), late.all()), w.storedCount(); got != want {
		t.Errorf("%d messages arrived, want %d", got, want)
	}
}

// A relay that resumes before it notices a takeover publishes the rest of its page. Only the fencing token prevents it
// from moving the checkpoint and the tails.
func TestRelayOvertakenIsFenced(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newRelayFixture(t)
	w.preventCleanup()
	b, late := &recordingBroker{}, &recordingBroker{}
	frozen := w.spawnRelay(t, late, atBroker+":15:stop", "5m 100") // the lease neither expires nor is renewed during the test
	w.waitBalanced(1)
	w.send(30, "t", 1)
	frozen.WaitForLine("at " + atBroker)
	if n := w.exec("UPDATE daybook.segments SET expires_at = '-infinity' WHERE consumer = 'outbox-relay'"); n != segmentCount {
		t.Fatalf("expired %d leases, want %d", n, segmentCount)
	}
	w.exec("DELETE FROM daybook.members")
	w.start(w.relay(b, Config{}))
	w.waitPublished()
	w.send(5, "t", 1)
	w.waitPublished()
	checkpoint, tail := w.checkpoint(), relayQuery[int64](w, "SELECT position FROM daybook.outbox_tails")
	frozen.Resume()
	frozen.WaitForLine("awake")
	// Segment 0 has the page. The other segments are fenced too, and may report it while the page is still being published.
	if line := frozen.WaitForLine("segment=0 from=running"); !strings.Contains(line, "another owner has taken over") || !strings.Contains(line, "DB002") {
		t.Errorf("got %s, want a fencing error", line)
	}
	if n := len(late.messages()); n != 30 {
		t.Errorf("the frozen relay published %d messages of its page, want 30", n)
	}
	if now := w.checkpoint(); now != checkpoint {
		t.Errorf("the checkpoint moved from %d to %d", checkpoint, now)
	}
	if now := relayQuery[int64](w, "SELECT position FROM daybook.outbox_tails"); now != tail || tail != checkpoint {
		t.Errorf("the tail moved from %d to %d, with the checkpoint at %d", tail, now, checkpoint)
	}
	if got, want := checkWithDuplicates(t, b.all(), late.all()), w.storedCount(); got != want {
		t.Errorf("%d messages arrived, want %d", got, want)
	}
}

// recorders holds one recording broker for each child process.
type recorders []*recordingBroker

func (r *recorders) add() *recordingBroker {
	b := &recordingBroker{}
	*r = append(*r, b)
	return b
}

func (r *recorders) all() (all [][]record) {
	for _, b := range *r {
		all = append(all, b.all())
	}
	return all
}

func (r *recorders) messages() (n int) {
	for _, b := range *r {
		n += len(b.messages())
	}
	return n
}
