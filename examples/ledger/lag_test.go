package main

import (
	"context"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
)

// lagFixture is a lagMeter with a manual clock.
type lagFixture struct {
	*lagMeter
	clock time.Time
}

func newLagFixture() *lagFixture {
	s := &lagFixture{clock: time.Unix(0, 0)}
	s.lagMeter = newLagMeter(func() time.Time { return s.clock })
	return s
}

func (s *lagFixture) setClock(ms int) time.Time {
	s.clock = time.Unix(0, 0).Add(time.Duration(ms) * time.Millisecond)
	return s.clock
}

func mark(partition int, position int64) eventstore.Mark {
	return eventstore.Mark{Partition: partition, Position: eventstore.PositionAt(position)}
}

func (s *lagFixture) write(marks ...eventstore.Mark) {
	s.recordWrite(eventstore.MakeToken(uuid.UUID{1}, marks...))
}

func (s *lagFixture) apply(through int64, marks []eventstore.Mark, models ...string) {
	for _, model := range models {
		s.ObserveBatch(eventstore.BatchObservation{Consumer: model, Through: eventstore.PositionAt(through), Marks: marks})
	}
}

func (s *lagFixture) publish(through int64) {
	s.ObservePublish(eventstore.PublishObservation{Through: eventstore.PositionAt(through)})
}

func (s *lagFixture) wantSummary(t *testing.T, got, want string) {
	t.Helper()
	if got != want {
		t.Errorf("got summary %q, want %q", got, want)
	}
}

func TestLagFromLog(t *testing.T) {
	t.Parallel()
	s := newLagFixture()
	s.write(mark(0, 10))
	s.setClock(4)
	s.apply(10, nil, "balances", "movements", "postings")
	s.setClock(7)
	s.apply(10, nil, "entries") // the slowest projection counts: 7 ms
	s.setClock(10)
	s.apply(20, nil, "balances", "movements", "postings", "entries") // applied before the write is confirmed: no lag
	s.setClock(11)
	s.write(mark(0, 20))
	s.write(mark(0, 30))
	s.setClock(14)
	s.apply(30, nil, "balances", "movements", "postings") // entries never reports, so the end time counts: 9 ms
	s.wantSummary(t, s.projectionLag(s.setClock(20)), "7ms in the median, 9ms at most")
	s.wantSummary(t, s.publishLag(s.setClock(20)), "unknown, because another process did the work")
}

// On a topic, partitions advance independently. A write counts as applied when all its partitions have reached it.
func TestLagFromStream(t *testing.T) {
	t.Parallel()
	s := newLagFixture()
	all := []string{"balances", "movements", "postings", "entries"}
	s.write(mark(1, 12), mark(2, 11)) // at 0 ms
	s.setClock(1)
	s.write(mark(3, 13))
	s.setClock(2)
	s.publish(11)
	s.apply(5, []eventstore.Mark{mark(3, 13), mark(1, 12)}, all...) // completes the second write: 1 ms
	s.setClock(4)
	s.publish(13)                                      // 4 ms and 3 ms
	s.apply(5, []eventstore.Mark{mark(0, 99)}, all...) // affects neither write
	s.setClock(5)
	s.apply(5, []eventstore.Mark{mark(2, 11)}, all...) // completes the first write: 5 ms
	s.write(mark(4, 14))
	s.setClock(8)
	s.apply(20, nil, all...) // the checkpoint covers every partition: 3 ms
	s.publish(20)
	s.wantSummary(t, s.projectionLag(s.setClock(90)), "3ms in the median, 5ms at most")
	s.wantSummary(t, s.publishLag(s.setClock(90)), "3ms in the median, 4ms at most")
}

func TestLagIgnoresFailedPublish(t *testing.T) {
	t.Parallel()
	s := newLagFixture()
	s.write(mark(0, 10))
	s.publish(9)
	s.setClock(1)
	s.ObservePublish(eventstore.PublishObservation{Through: eventstore.PositionAt(10), Err: context.DeadlineExceeded})
	s.setClock(6)
	s.publish(10)
	s.wantSummary(t, s.publishLag(s.setClock(9)), "6ms in the median, 6ms at most")
}
