package projection

import (
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook/internal/ops/letteradmin"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/outbox/deadletter"
	"github.com/daybook-go/daybook/projection/admin"
)

// subscription is due each month, from the first of March in its zone.
type subscription struct {
	Due    time.Time
	Months int64
}

func (s subscription) renew(e added) subscription {
	if e.N < 0 {
		panic("no such renewal")
	}
	if s.Due.IsZero() {
		return subscription{Due: time.Date(2027, time.March, 1, 0, 0, 0, 0, time.FixedZone("CET", 3600))}
	}
	return subscription{s.Due.AddDate(0, int(e.N), 0), s.Months + e.N}
}

func wantDue(w *fixture, v View[string, subscription], key, want string) {
	w.t.Helper()
	if got := rowsOf(w, v)[key].Due.Format(time.RFC3339); got != want {
		w.t.Errorf("%s is due on %s, want %s", key, got, want)
	}
}

const firstOfApril, firstOfMay = "2027-03-31T23:00:00Z", "2027-04-30T23:00:00Z"

func TestStateViewKeepsATimeZone(t *testing.T) {
	t.Parallel()
	v, inline, trusting, bulk := viewOfState(subscription.renew), viewOfState(subscription.renew), viewOfState(subscription.renew), viewOfState(subscription.renew)
	inline.Name, inline.Inline = "inline", true
	trusting.Name, trusting.IgnoreDetails = "trusting", true
	bulk.Name = "bulk"
	w := newFixture(t, v, inline, trusting, bulk).withInline(inline)
	var log livetest.LogBuffer
	for range 2 { // each runner stands for another process
		livetest.Check(t, w.runner(Config{Logger: log.Logger()}, v, trusting).catchUp(t.Context(), w.append("a", added{1})))
	}
	foldInBulk(w, bulk, 1)
	for _, v := range []View[string, subscription]{v, inline, bulk} {
		wantDue(w, v, "a", firstOfApril)
	}
	wantDue(w, trusting, "a", "2027-03-28T23:00:00Z")
	if found := w.audit(v); len(found) > 0 || len(w.audit(trusting)) != 1 {
		t.Errorf("got the findings %v and %v, want one for the false declaration", found, w.audit(trusting))
	}
	if strings.Count(log.String(), "field Due") != 1 {
		t.Errorf("want the field once in:\n%s", log.String())
	}
}

func TestAuditMarksTheLossyRowsOfAnEarlierRelease(t *testing.T) {
	t.Parallel()
	v := viewOfState(subscription.renew)
	w := newFixture(t, v)
	livetest.Check(t, w.runner(Config{}, v).catchUp(t.Context(), w.append("a", added{1})))
	w.exec("UPDATE daybook.projection_versions SET loses_details = false")
	if found := w.audit(v); len(found) > 0 {
		t.Errorf("a row that is right has the findings %v", found)
	}
	livetest.Check(t, w.runner(Config{}, v).catchUp(t.Context(), w.append("a", added{1})))
	wantDue(w, v, "a", firstOfApril)
}

func TestLossyRowKeepsItsDiscardsAndIsRepaired(t *testing.T) {
	t.Parallel()
	v := viewOfState(subscription.renew)
	w := newFixture(t, v)
	w.start(w.runner(Config{Attempts: 1}, v))
	w.wait(w.append("a", added{1}), v)
	w.append("a", added{-1})
	livetest.Until(t, w.pool, "the dead letter", "SELECT EXISTS (SELECT FROM daybook.letters)")
	letters, err := letteradmin.New(w.pool, deadletter.Config{})
	livetest.Check(t, err)
	_, err = letters.Discard(t.Context(), deadletter.Sequence(v.Name, 1, "", "test-a"), deadletter.Options{Actor: "test", Reason: "faulty"})
	livetest.Check(t, err)
	w.append("a", added{2})
	livetest.Until(t, w.pool, "the stream continues", "SELECT months = 2 FROM readmodels.states")
	wantDue(w, v, "a", firstOfMay)

	w.exec("DELETE FROM readmodels.states_v1")
	livetest.Check(t, admin.New(w.pool, "").Repair(t.Context(), v.Name, "a"))
	wantDue(w, v, "a", firstOfMay)
}

func TestStateViewKeepsSharedMemoryAndDeletedStates(t *testing.T) {
	t.Parallel()
	type game struct {
		Rounds  []int
		Current *int
	}
	shared := viewOfState(func(g game, _ added) game {
		if g.Current == nil {
			rounds := []int{0}
			return game{rounds, &rounds[0]}
		}
		*g.Current++
		return g
	})
	revived := viewOfState(func(n int, _ added) int { return n + 1 })
	revived.Name, revived.Gone = "revived", func(n int) bool { return n == 2 }
	w := newFixture(t, shared, revived)
	for events, want := range []int{1, 0, 3} {
		livetest.Check(t, w.runner(Config{}, shared, revived).catchUp(t.Context(), w.append("a", added{})))
		if round, n := rowsOf(w, shared)["a"].Rounds[0], rowsOf(w, revived)["a"]; round != events || n != want {
			t.Errorf("got the round %d and the count %d, want %d and %d", round, n, events, want)
		}
	}
}
