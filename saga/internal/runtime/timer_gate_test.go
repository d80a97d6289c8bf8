package runtime

import (
	"context"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/eventstore/postgres/postgrestest"
	"github.com/daybook-go/daybook/internal/consumer"
	"github.com/daybook-go/daybook/internal/worker/timers"
	"github.com/daybook-go/daybook/saga/internal/store"
)

// A mark is kept for as long as nothing is due. Then so many positions may have been drawn that writers of now look as if they
// had begun before it.
func TestTimersWaitForNoOldMark(t *testing.T) {
	t.Parallel()
	for _, old := range []bool{false, true} {
		pool := postgrestest.New(t)
		must := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		events, err := postgres.New(t.Context(), pool, postgres.Config{})
		must(err)
		t.Cleanup(events.Close)
		u := &Saga{Store: store.Store{Schema: "daybook", Saga: "script"}}
		u.gate.sources = [2]consumer.Source{fixedLog{}, fixedLog{}}
		must(pgx.BeginFunc(t.Context(), pool, func(tx pgx.Tx) error { return u.Store.Register(t.Context(), tx, eventstore.Position{}) }))
		write := func(stream string) pgx.Tx {
			tx, err := pool.Begin(t.Context())
			must(err)
			e := eventstore.EventData{ID: uuid.New(), Type: "poked", SchemaVersion: 1, ContentType: "application/json", Data: []byte("{}")}
			_, err = events.WithTx(tx).Append(t.Context(), eventstore.To(eventstore.StreamID{Category: "script", ID: stream}, eventstore.AnyVersion, e))
			must(err)
			return tx
		}
		must(write("x").Commit(t.Context()))
		look := func(earlier *logMark) backlog {
			t.Helper()
			o, err := u.readBacklog(t.Context(), pool, earlier)
			if err != nil {
				t.Fatal(err)
			}
			return o
		}
		first := write("first")
		o := look(nil)
		if o.known || o.next == nil {
			t.Fatalf("with a writer: %+v", o)
		}
		taken := o.next
		if o = look(taken); o.known || o.next == nil || !o.next.at.Equal(taken.at) {
			t.Errorf("a mark that is waited for does not stay: %+v, %+v", taken, o.next)
		}
		if old {
			_, err := pool.Exec(t.Context(), "SELECT setval('daybook.log_position', (SELECT last_value FROM daybook.log_position) + 20000000)")
			must(err)
		}
		must(write("x").Commit(t.Context())) // who begins before anything is drawn may have begun before the mark
		second := write("second")
		if o = look(taken); o.known || o.next == nil || o.next.at.Equal(taken.at) == old {
			t.Errorf("old %t: %+v, %+v", old, taken, o.next)
		}
		if taken = o.next; look(taken).known {
			t.Errorf("old %t: the first has not ended", old)
		}
		third := second
		if old { // the second had begun before the new mark
			must(write("x").Commit(t.Context()))
			third = write("third")
			if err := second.Commit(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
		if err := first.Commit(t.Context()); err != nil {
			t.Fatal(err)
		}
		if o = look(taken); !o.known {
			t.Errorf("old %t: who has begun after the mark holds up timers", old)
		}
		if err := third.Commit(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	at := time.Now()
	m := logMark{drawn: 1 << 40, used: at}
	for now, old := range map[logMark]bool{
		{drawn: 1 << 40, used: at.Add(time.Second)}: false,
		{drawn: 1<<40 + markSpan, used: at}:         false,
		{drawn: 1<<40 + markSpan + 1, used: at}:     true,
		{drawn: 1<<40 - 1, used: at}:                true, // of another database
		{drawn: 1 << 40, used: at.Add(markFor + 1)}: true,
	} {
		if m.expired(now) != old {
			t.Errorf("after %v and %d positions: not %t", now.used.Sub(at), now.drawn-m.drawn, old)
		}
	}
}

// The first that waits counts, for as long as it is found to wait.
func TestSinceWhenTimersWait(t *testing.T) {
	t.Parallel()
	start := time.Now()
	after := func(seconds int) time.Time { return start.Add(time.Duration(seconds) * time.Second) }
	timer := func(due, visible, claimed int) timers.Timer {
		return timers.Timer{Due: after(due), Visible: after(visible), ClaimedAt: after(claimed)}
	}
	retried := func(t timers.Timer) timers.Timer { t.Attempts = 1; return t }
	s := &timerGate{}
	for n, c := range []struct {
		at           int
		due          []timers.Timer
		ready        int
		begins, ends bool
		since        int // -1: none waits
	}{
		{10, []timers.Timer{timer(2, 2, 10)}, 0, true, false, 2},
		{12, []timers.Timer{timer(9, 9, 12), timer(10, 10, 12)}, 0, false, false, 2},
		{13, []timers.Timer{retried(timer(1, 12, 13))}, 1, false, false, 2}, // one that is tried again ends no wait
		{14, []timers.Timer{timer(2, 2, 14)}, 0, false, false, 2},
		{18, []timers.Timer{timer(9, 9, 18)}, 0, false, false, 2},
		{20, []timers.Timer{timer(9, 9, 20)}, 0, false, false, 9}, // the first was cancelled
		{21, []timers.Timer{retried(timer(2, 5, 21))}, 0, false, false, 5},
		{22, []timers.Timer{retried(timer(2, 5, 22)), timer(9, 9, 22)}, 2, false, true, -1},
		{23, []timers.Timer{timer(24, 24, 23)}, 0, true, false, 23}, // claimed ahead
		{30, []timers.Timer{timer(29, 29, 30)}, 0, true, false, 29}, // nobody has waited for a while
		{31, []timers.Timer{timer(28, 28, 31), timer(30, 30, 31)}, 1, false, false, 29},
	} {
		begins, ends := s.note(c.due, c.ready, "", after(c.at), 5*time.Second)
		since := -1
		if !s.waits.since.IsZero() {
			since = int(s.waits.since.Sub(start) / time.Second)
		}
		if begins != c.begins || ends != c.ends || since != c.since {
			t.Errorf("%d: begins %t, ends %t, since %d", n, begins, ends, since)
		}
	}
	if s.waits.over(after(35), 5*time.Second) || !s.waits.over(after(36), 5*time.Second) {
		t.Error("it does not end with silence")
	}
	s.note([]timers.Timer{timer(40, 70, 71)}, 0, "", after(71), 5*time.Second)
	if !s.waits.since.Equal(after(40)) {
		t.Errorf("after an expired lease the wait began at %v, want the due time, 40s", s.waits.since.Sub(start))
	}
}

// A consumer of a stream has partitions that are ahead of the others.
func TestWhatIsNotTaken(t *testing.T) {
	t.Parallel()
	p := make(fixedLog, 250)
	at := time.Now()
	for n := range 250 {
		p[n].Position = eventstore.PositionAt(int64(n + 1))
		p[n].Partition, p[n].RecordedAt = n%2, at.Add(time.Duration(n))
	}
	for _, c := range []struct {
		r    []int64
		want int
	}{
		{[]int64{0, 0}, 0},
		{[]int64{250, 250}, -1},
		{[]int64{10, 10}, 10},
		{[]int64{251, 10}, 11},
		{[]int64{230, 220}, 221},
		{[]int64{250, 250}, -1},
	} {
		got, err := firstUnprocessed(t.Context(), p, eventstore.Filter{}, c.r)
		switch {
		case err != nil:
			t.Fatal(err)
		case c.want < 0 && got != nil, c.want >= 0 && (got == nil || !got.Equal(at.Add(time.Duration(c.want)))):
			t.Errorf("%+v: got %v, want that of %d", c.r, got, c.want)
		}
	}
}

// fixedLog is a source whose event n has position n+1.
type fixedLog []eventstore.RecordedEvent

func (l fixedLog) ReadPage(_ context.Context, after eventstore.Position, _ eventstore.Filter, limit int) (eventstore.Page, error) {
	end := min(int(after.Ordinal())+limit, len(l))
	return eventstore.Page{Events: l[after.Ordinal():end], Through: eventstore.PositionAt(int64(end))}, nil
}

func (fixedLog) Wait(ctx context.Context, _ eventstore.Position) error {
	<-ctx.Done()
	return ctx.Err()
}
