package projection

import (
	"context"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// crashFailing fails the first two attempts for every fourth number.
var crashFailing = loggingProjection("crash_failing", func(ctx context.Context, _ pgx.Tx, e Event[added]) error {
	if e.Payload.N%4 == 3 && Attempt(ctx) < 3 {
		return errBad
	}
	return nil
})

// checkFailing checks that the events of each stream were applied in order, exactly once.
func (l *load) checkFailing() {
	l.w.t.Helper()
	want, got := map[int64][]int64{}, map[int64][]int64{}
	for _, n := range l.all {
		want[n%5] = append(want[n%5], n)
	}
	for _, n := range loggedValues(l.w, "crash_failing") {
		got[n%5] = append(got[n%5], n)
	}
	if diff := cmp.Diff(want, got); diff != "" {
		l.w.t.Errorf("by stream: %s", diff)
	}
	if n := queryValue[int](l.w, "SELECT count(*)::int FROM daybook.letters WHERE state <> 'applied' OR attempts <> 2"); n != 0 {
		l.w.t.Errorf("%d dead letters did not succeed at their third attempt", n)
	}
	if n := queryValue[int](l.w, "SELECT count(*)::int FROM daybook.letters"); n != len(l.all)/4 {
		l.w.t.Errorf("got %d dead letters for %d events, want one in four", n, len(l.all))
	}
}

// awaitApplied waits until all events are applied, including those of blocked keys.
func (l *load) awaitApplied(token eventstore.Token) {
	l.w.t.Helper()
	livetest.Eventually(l.w.t, "everything is applied", func() bool {
		return l.w.waiter().WaitFor(context.Background(), token, crashFailing) == nil
	})
	l.w.awaitParked("crash_failing", 0)
}

// The process is killed at each crash point while events fail. The next process retries, drains and releases the
// blocked keys, and applies every event in order, exactly once.
func TestKilledDuringRetries(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newFixture(t, crashFailing)
	l := &load{w: w}
	for _, point := range []string{"applied", "committed", "parked", "retried", "drained", "released"} {
		for visit := range killsPerPoint() {
			t.Logf("%s, visit %d", point, visit+1)
			l.append(20)
			w.spawn(t, "failing", fmt.Sprintf("%s:%d:kill", point, visit+1), "300ms 7").Wait()
		}
	}
	token := l.append(4)
	w.spawn(t, "failing", "", "300ms 7")
	l.awaitApplied(token)
	l.checkFailing()
}

// Two processes run at a time, and one is repeatedly killed at a random moment.
func TestTwoWorkersKilledAtRandomDuringRetries(t *testing.T) {
	t.Parallel()
	seed := rand.Uint64()
	t.Logf("seed %d", seed)
	random := rand.New(rand.NewPCG(seed, 1))
	w := newFixture(t, crashFailing)
	l := &load{w: w}
	var token eventstore.Token
	var two [2]*livetest.Process
	for i := range rounds(60) {
		p := w.spawn(t, "failing", "", fmt.Sprint("200ms ", 1+random.IntN(9)))
		p.WaitForLine("running")
		token = l.append(8)
		<-time.After(time.Duration(random.IntN(100)) * time.Millisecond)
		if before := two[i%2]; before != nil {
			before.Kill()
			before.Wait()
		}
		two[i%2] = p
	}
	l.awaitApplied(token)
	l.checkFailing()
}
