package runtime

import (
	"context"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/saga/store"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/worker/consumer"
	"github.com/daybook-go/daybook/internal/worker/timers"
)

// A mark stays in use while no timer is due. By the next check, so many positions may have been drawn that new appends
// appear to predate the mark. Such a mark must expire.
func TestOldMarkDoesNotDelayTimers(t *testing.T) {
	t.Parallel()
	for _, old := range []bool{false, true} {
		pool := pgtest.New(t)
		must := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		events, err := pgstore.New(t.Context(), pool, pgstore.Config{})
		must(err)
		t.Cleanup(events.Close)
		sg := &Saga{Store: store.Store{Schema: "daybook", Saga: "script"}}
		sg.gate.sources = [2]consumer.Source{fixedLog{}, fixedLog{}}
		must(pgx.BeginFunc(t.Context(), pool, func(tx pgx.Tx) error { return sg.Store.Register(t.Context(), tx, eventstore.Position{}) }))
		write := func(stream string) pgx.Tx {
			tx, err := pool.Begin(t.Context())
			must(err)
			e := eventstore.EventData{ID: uuid.New(), Type: "poked", SchemaVersion: 1, ContentType: "application/json", Data: []byte("{}")}
			_, err = livetest.InTx(events, tx).Append(t.Context(), eventstore.To(eventstore.StreamID{Category: "script", ID: stream}, eventstore.AnyVersion, e))
			must(err)
			return tx
		}
		must(write("x").Commit(t.Context()))
		check := func(earlier *logMark) backlog {
			t.Helper()
			o, err := sg.readBacklog(t.Context(), pool, earlier)
			if err != nil {
				t.Fatal(err)
			}
			return o
		}
		first := write("first")
		o := check(nil)
		if o.known || o.next == nil {
			t.Fatalf("with an open append: got %+v, want an unknown backlog and a mark", o)
		}
		mark := o.next
		if o = check(mark); o.known || o.next == nil || !o.next.at.Equal(mark.at) {
			t.Errorf("the mark changed while its append was open: was %+v, got %+v", mark, o.next)
		}
		if old {
			_, err := pool.Exec(t.Context(), "SELECT setval('daybook.log_position', (SELECT last_value FROM daybook.log_position) + 20000000)")
			must(err)
		}
		must(write("x").Commit(t.Context())) // an append that starts before another position is drawn would count as older than the mark
		second := write("second")
		if o = check(mark); o.known || o.next == nil || o.next.at.Equal(mark.at) == old {
			t.Errorf("old = %t: mark %+v became %+v, want it replaced only if it is old", old, mark, o.next)
		}
		if mark = o.next; check(mark).known {
			t.Errorf("old = %t: the backlog is known although the first append is still open", old)
		}
		third := second
		if old { // the second append started before the new mark
			must(write("x").Commit(t.Context()))
			third = write("third")
			if err := second.Commit(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
		if err := first.Commit(t.Context()); err != nil {
			t.Fatal(err)
		}
		if o = check(mark); !o.known {
			t.Errorf("old = %t: an append that started after the mark delays timers", old)
		}
		if err := third.Commit(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	at := time.Now()
	m := logMark{drawn: 1 << 40, used: at}
	for now, old := range map[logMark]bool{
		{drawn: 1 << 40, used: at.Add(time.Second)}:      false,
		{drawn: 1<<40 + markSpan, used: at}:              false,
		{drawn: 1<<40 + markSpan + 1, used: at}:          true,
		{drawn: 1<<40 - 1, used: at}:                     true, // a mark from another database
		{drawn: 1 << 40, used: at.Add(markLifetime + 1)}: true,
	} {
		if m.expired(now) != old {
			t.Errorf("after %v and %d positions: want expired = %t", now.used.Sub(at), now.drawn-m.drawn, old)
		}
	}
}

// The wait is dated from the earliest waiting timer, as long as checks still find that timer waiting.
func TestTimerGateTracksStartOfWait(t *testing.T) {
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
		since        int // -1 if no timer waits
	}{
		{10, []timers.Timer{timer(2, 2, 10)}, 0, true, false, 2},
		{12, []timers.Timer{timer(9, 9, 12), timer(10, 10, 12)}, 0, false, false, 2},
		{13, []timers.Timer{retried(timer(1, 12, 13))}, 1, false, false, 2}, // a retried timer that fires does not end the wait
		{14, []timers.Timer{timer(2, 2, 14)}, 0, false, false, 2},
		{18, []timers.Timer{timer(9, 9, 18)}, 0, false, false, 2},
		{20, []timers.Timer{timer(9, 9, 20)}, 0, false, false, 9}, // the earliest timer was cancelled
		{21, []timers.Timer{retried(timer(2, 5, 21))}, 0, false, false, 5},
		{22, []timers.Timer{retried(timer(2, 5, 22)), timer(9, 9, 22)}, 2, false, true, -1},
		{23, []timers.Timer{timer(24, 24, 23)}, 0, true, false, 23}, // claimed before its due time
		{30, []timers.Timer{timer(29, 29, 30)}, 0, true, false, 29}, // the previous wait has expired
		{31, []timers.Timer{timer(28, 28, 31), timer(30, 30, 31)}, 1, false, false, 29},
	} {
		begins, ends := s.note(c.due, c.ready, "", after(c.at), 5*time.Second)
		since := -1
		if !s.waits.since.IsZero() {
			since = int(s.waits.since.Sub(start) / time.Second)
		}
		if begins != c.begins || ends != c.ends || since != c.since {
			t.Errorf("case %d: got begins, ends, since = %t, %t, %d; want %t, %t, %d", n, begins, ends, since, c.begins, c.ends, c.since)
		}
	}
	if s.waits.over(after(35), 5*time.Second) || !s.waits.over(after(36), 5*time.Second) {
		t.Error("the wait did not expire just after 5s without a waiting timer")
	}
	s.note([]timers.Timer{timer(40, 70, 71)}, 0, "", after(71), 5*time.Second)
	if !s.waits.since.Equal(after(40)) {
		t.Errorf("after an expired lease the wait began at %v, want the due time, 40s", s.waits.since.Sub(start))
	}
}

// The partitions of a consumer can have different checkpoints.
func TestFirstUnprocessed(t *testing.T) {
	t.Parallel()
	p := make(fixedLog, 250)
	at := time.Now()
	for n := range 250 {
		p[n].Position = eventstore.PositionAt(int64(n + 1))
		p[n].Partition, p[n].RecordedAt = n%2, at.Add(time.Duration(n))
	}
	for _, c := range []struct {
		checkpoints []int64
		want        int
	}{
		{[]int64{0, 0}, 0},
		{[]int64{250, 250}, -1},
		{[]int64{10, 10}, 10},
		{[]int64{251, 10}, 11},
		{[]int64{230, 220}, 221},
		{[]int64{250, 250}, -1},
	} {
		got, _, err := new(Saga).firstUnprocessed(t.Context(), p, eventstore.Filter{}, c.checkpoints)
		switch {
		case err != nil:
			t.Fatal(err)
		case c.want < 0 && got != nil, c.want >= 0 && (got == nil || !got.Equal(at.Add(time.Duration(c.want)))):
			t.Errorf("checkpoints %+v: got %v, want the time of event %d", c.checkpoints, got, c.want)
		}
	}
}

// fixedLog is a source whose event n has position n+1.
type fixedLog []eventstore.RecordedEvent

func (l fixedLog) ReadPage(_ context.Context, after eventstore.Position, _ eventstore.Filter, limit int) (protocol.Page, error) {
	end := min(int(after.Ordinal())+limit, len(l))
	return protocol.Page{Events: l[after.Ordinal():end], Through: eventstore.PositionAt(int64(end))}, nil
}

func (fixedLog) Wait(ctx context.Context, _ eventstore.Position) error {
	<-ctx.Done()
	return ctx.Err()
}
