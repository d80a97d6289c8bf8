package delivery

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// Segments are rebalanced promptly when relays start and stop cleanly, and each message is published once.
func TestRelaysJoinAndLeave(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	const lease = time.Hour // a relay that waits for a heartbeat or an expiry fails the test
	numbers := []int{2, 3, 4, 7}
	if testscale.Factor() < 1 { // a count that does not divide the segments, and one that exceeds them
		numbers = []int{3, 7}
	}
	for _, n := range numbers {
		t.Run(fmt.Sprint(n), func(t *testing.T) {
			t.Parallel()
			w := newRelayFixture(t)
			w.preventCleanup()
			b := &recordingBroker{}
			balanceAndSend := func(relays int) {
				t.Helper()
				w.waitBalanced(relays)
				for p := range 64 {
					w.send(2, "t", p)
				}
			}
			var stops []func()
			join := func() { stops = append(stops, w.start(w.relay(b, Config{Lease: lease}))) }
			join()
			balanceAndSend(1)
			for range n - 1 {
				join()
			}
			balanceAndSend(n)
			owners := w.owners()
			stops[0]()
			balanceAndSend(n - 1)
			join()
			balanceAndSend(n)
			if now := w.owners(); n < segmentCount && slices.Equal(owners, now) {
				t.Errorf("the owners are still %q", now)
			}
			w.waitPublished()
			if got, sent, want := checkWithDuplicates(t, b.all()), len(b.messages()), w.storedCount(); got != want || sent != want {
				t.Errorf("published %d messages, %d of them distinct; want %d, once each", sent, got, want)
			}
			for _, stop := range stops {
				stop()
			}
			if left := relayQuery[int](w, "SELECT count(*)::int FROM daybook.members"); left != 0 {
				t.Errorf("got %d members after all relays stopped, want 0", left)
			}
		})
	}
}

// The segments of a killed relay are taken over when its leases expire, and its member row is deleted.
func TestRelayTakesOverFromKilledRelay(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	const lease = 2 * time.Second
	w := newRelayFixture(t)
	w.preventCleanup()
	b, of := &recordingBroker{}, &recordingBroker{}
	w.start(w.relay(b, Config{Lease: lease}))
	dying := w.spawnRelay(t, of, "", lease.String()+" 100")
	w.waitBalanced(2)
	for p := range 64 {
		w.send(5, "t", p)
	}
	w.waitPublished()
	if len(of.messages()) == 0 || len(b.messages()) == 0 {
		t.Errorf("the relays published %d and %d messages, want some from each", len(of.messages()), len(b.messages()))
	}
	dying.Kill()
	dying.Wait()
	livetest.WantLeasesEndWithin(t, w.pool, lease)
	for p := range 64 {
		w.send(5, "t", p)
	}
	w.waitBalanced(1)
	w.waitPublished()
	livetest.Eventually(t, "the member row is deleted", func() bool { return relayQuery[int](w, "SELECT count(*)::int FROM daybook.members") == 1 })
	if got, want := checkWithDuplicates(t, b.all(), of.all()), w.storedCount(); got != want {
		t.Errorf("%d messages arrived, want %d", got, want)
	}
}

// Relays are killed, frozen and resumed at random. Each lease term has one owner, no commit follows that of a later
// term, and every message arrives.
func TestRelaysFrozenAndKilledAtRandom(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	seed := rand.Uint64()
	t.Logf("seed %d", seed)
	random := rand.New(rand.NewPCG(seed, 1))
	w := newRelayFixture(t)
	w.preventCleanup()
	w.exec(`CREATE TABLE daybook.commits (n bigint GENERATED ALWAYS AS IDENTITY, segment int, epoch bigint, owner text)`)
	w.exec(`CREATE FUNCTION daybook.note_commit() RETURNS trigger LANGUAGE plpgsql AS $$
		BEGIN INSERT INTO daybook.commits (segment, epoch, owner) VALUES (new.segment, new.epoch, new.owner); RETURN NULL; END $$`)
	w.exec(`CREATE TRIGGER note AFTER UPDATE OF floor ON daybook.segments FOR EACH ROW WHEN (new.consumer = 'outbox-relay') EXECUTE FUNCTION daybook.note_commit()`)
	var tapes recorders
	spawn := func() *livetest.Process {
		p := w.spawnRelay(t, tapes.add(), "", "300ms 20")
		p.WaitForLine("running")
		return p
	}
	relays := []*livetest.Process{spawn(), spawn(), spawn()}
	frozen := -1
	for range testscale.N(40) {
		for range 10 {
			w.send(1+random.IntN(5), "t", random.IntN(64))
		}
		switch i := random.IntN(len(relays)); {
		case frozen >= 0:
			relays[frozen].Resume()
			frozen = -1
		case random.IntN(2) == 0:
			relays[i].Suspend()
			frozen = i
		default:
			relays[i].Kill()
			relays[i].Wait()
			relays[i] = spawn()
		}
		<-time.After(time.Duration(100+random.IntN(500)) * time.Millisecond)
	}
	if frozen >= 0 {
		relays[frozen].Resume()
	}
	w.waitPublished()
	w.waitBalanced(len(relays))
	for partition := range 64 { // every relay now owns a segment, so each one commits
		w.send(1, "t", partition)
	}
	w.waitPublished()
	for _, p := range relays {
		p.Kill()
		p.Wait()
	}
	if got, want := checkWithDuplicates(t, tapes.all()...), w.storedCount(); got != want {
		t.Errorf("%d messages arrived, want %d", got, want)
	}
	if two := relayQuery[int](w, `SELECT count(*)::int FROM (SELECT FROM daybook.commits GROUP BY segment, epoch HAVING count(DISTINCT owner) > 1) x`); two != 0 {
		t.Errorf("%d lease terms have two owners", two)
	}
	if back := relayQuery[int](w, `SELECT count(*)::int FROM (SELECT epoch < max(epoch) OVER (PARTITION BY segment ORDER BY n) AS back FROM daybook.commits) x WHERE back`); back != 0 {
		t.Errorf("%d commits belong to a lease term that had ended", back)
	}
	if n := relayQuery[int](w, `SELECT count(DISTINCT owner)::int FROM daybook.commits`); n < 3 {
		t.Errorf("only %d relays have committed", n)
	}
}

// A relay that was frozen between two pages for longer than its lease does not publish the page it has prefetched.
func TestResumedRelayPublishesNoFurtherPage(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	const lease = 500 * time.Millisecond
	w := newRelayFixture(t)
	w.preventCleanup()
	b, late := &recordingBroker{}, &recordingBroker{}
	w.send(60, "t", 1)
	frozen := w.spawnRelay(t, late, probeCommitted+":1:stop", lease.String()+" 20")
	frozen.WaitForLine("at " + probeCommitted)
	w.start(w.relay(b, Config{Lease: lease}))
	w.waitPublished()
	before := len(late.messages())
	frozen.Resume()
	frozen.WaitForLine("awake")
	frozen.WaitForLine("segment=0 from=running") // the segment with the page has ended, by the fence or by rebalancing
	w.waitBalanced(2)
	if n := len(late.messages()); n != before || n != 20 {
		t.Errorf("the relay published %d messages before it was frozen and %d after, want 20 and 0", before, n-before)
	}
	if got, want := checkWithDuplicates(t, b.all(), late.all()), w.storedCount(); got != want {
		t.Errorf("%d messages arrived, want %d", got, want)
	}
}

// readCountingRows counts calls of ReadPage.
type readCountingRows struct {
	Rows
	reads atomic.Int64
}

func (l *readCountingRows) ReadPage(ctx context.Context, q protocol.OutboxQuery) (protocol.OutboxPage, error) {
	l.reads.Add(1)
	return l.Rows.ReadPage(ctx, q)
}

// A relay that owns all segments reads once per append, not once per segment.
func TestRelaySegmentsShareReads(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newRelayFixture(t)
	w.preventCleanup()
	b := &recordingBroker{}
	rows := &readCountingRows{Rows: w.store.Outbox()}
	r, err := NewRelay(w.pool, rows, b, Config{})
	if err != nil {
		t.Fatal(err)
	}
	w.start(r)
	w.waitBalanced(1)
	w.append("routed", "first", 1)
	w.waitPublished()
	before := rows.reads.Load()
	const n = 50
	for i := range n {
		w.append("routed", fmt.Sprint(i), 1)
		w.waitPublished()
	}
	if reads := rows.reads.Load() - before; reads > 3*n { // one read finds the append, and another may follow the deferred commit
		t.Errorf("got %d reads for %d appends, want at most 3 per append", reads, n)
	}
	if got := checkChains(t, b.all()); got != n+1 {
		t.Errorf("%d messages arrived, want %d", got, n+1)
	}
}
