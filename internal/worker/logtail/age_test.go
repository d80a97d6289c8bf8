package logtail

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/protocol"
)

// commitHere stores an event as a command of this process does, which passes it to the followers in memory.
func (l *pacedLog) commitHere(typ string) {
	mark, _ := l.Mark()
	h := l.store(typ, 1)
	event := eventstore.RecordedEvent{EventData: eventstore.EventData{Type: typ}, Position: eventstore.PositionAt(h.Last)}
	l.PassOn(mark, Commit{After: h.Last - 1, Last: h.Last, Events: []eventstore.RecordedEvent{event}}, h)
	l.committed.Broadcast()
	synctest.Wait()
}

// In each interval, a commit of this process is in the buffer, and a later one of another process is not.
func TestEveryViewGetsTheCommitsOfOtherProcessesAtTheNextTick(t *testing.T) {
	const readTime = time.Millisecond
	for name, listening := range map[string]bool{"announced": true, "behind a pooler": false} {
		t.Run(name, func(t *testing.T) {
			withPacedLog(t, func(t *testing.T, l *pacedLog) {
				l.Demands.SetListening(listening)
				l.Demands.Interval = interval
				l.Read = func(ctx context.Context, after int64, f eventstore.Filter, limit int) (protocol.Page, error) {
					time.Sleep(readTime)
					return l.read(ctx, after, f, limit)
				}
				views := []*runningFollower{l.view(t, "a"), l.view(t, "a"), l.view(t, "a")}
				time.Sleep(interval + interval/2)
				l.commitHere("a")
				time.Sleep(interval / 4)
				for tick := range 10 {
					l.takeReads()
					l.commitHere("a")
					if h := l.store("a", 1); listening {
						l.tell(h)
					}
					time.Sleep(interval/4 + 2*readTime)
					for _, view := range views {
						view.want(3+2*tick, "after a tick")
					}
					if reads := l.takeReads(); reads != 1 {
						t.Errorf("the views have read %d times in one tick", reads)
					}
					time.Sleep(interval - interval/4 - 2*readTime)
				}
			})
		})
	}
}
