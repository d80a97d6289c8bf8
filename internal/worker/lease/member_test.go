package lease

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/daybook-go/daybook/internal/worker/registry"
)

// Every process computes the same assignment. Each segment belongs to a live member, and shares differ by at most one.
func TestSegmentsAreSharedFairly(t *testing.T) {
	t.Parallel()
	for range 2000 {
		segments, n := 1+rand.IntN(12), 1+rand.IntN(9)
		names := make([]string, n)
		for i := range names {
			names[i] = fmt.Sprintf("%x", rand.Uint32())
		}
		other := slices.Clone(names) // the same members, as another process reads them
		rand.Shuffle(n, func(i, j int) { other[i], other[j] = other[j], other[i] })
		slices.Sort(names)
		slices.Sort(other)
		share := map[string]int{}
		for segment := range segments {
			owner := ownerOf(segment, names)
			if !slices.Contains(names, owner) || owner != ownerOf(segment, other) {
				t.Fatalf("segment %d with members %q: got owners %q and %q, want the same member", segment, names, owner, ownerOf(segment, other))
			}
			share[owner]++
		}
		for _, name := range names {
			if has := share[name]; has < segments/n || has > (segments+n-1)/n {
				t.Fatalf("member %q has %d of %d segments, want an even share among %d members", name, has, segments, n)
			}
		}
	}
	if owner := ownerOf(3, nil); owner != "" {
		t.Errorf("got owner %q without members, want none", owner)
	}
}

// A missing or stale list of members assigns no segment, and its age alone takes none away.
func TestStaleMemberListAssignsNothing(t *testing.T) {
	t.Parallel()
	m := Balance(NewWorker(Spec{Ref: registry.Ref{Store: "s", Name: "shared", Version: 1}}, Config{Lease: time.Minute}))
	check := func(name string, wantAssigned, wantReassigned bool) {
		t.Helper()
		assigned, _, _ := m.assigned(0)
		reassigned, _ := m.reassigned(0)
		if assigned != wantAssigned || reassigned != wantReassigned {
			t.Errorf("%s: got assigned %v and reassigned %v, want %v and %v", name, assigned, reassigned, wantAssigned, wantReassigned)
		}
	}
	check("before the first refresh", false, false)
	m.names, m.readAt = []string{m.name}, time.Now()
	check("only member", true, false)
	m.readAt = time.Now().Add(-2 * time.Minute)
	check("stale list", false, false)
	m.names = []string{"a", "b"}
	check("stale list of other members", false, true)
	m.names = nil
	check("empty list", false, false)
	m.names, m.readAt, m.stopped = []string{m.name}, time.Now(), true
	check("a worker has stopped", false, true)
}

// The monotonic clock may stop while the machine sleeps, and the wall clock may be set back.
func TestLeaseExpiresByEitherClock(t *testing.T) {
	t.Parallel()
	l := &Term{}
	l.setExpiry(time.Now(), time.Minute)
	if l.expired() {
		t.Error("a new lease has expired")
	}
	l.setExpiry(time.Now().Add(-2*time.Minute), time.Minute)
	if !l.expired() {
		t.Error("an old lease has not expired")
	}
	wall := time.Now().Round(0).Add(-time.Second) // no monotonic reading, to simulate a sleep of the machine
	l.expiry.Store(&wall)
	if !l.expired() {
		t.Error("a lease that has expired by the wall clock still holds")
	}
}
