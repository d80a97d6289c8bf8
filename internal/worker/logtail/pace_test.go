package logtail

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/backoff"
)

// runningFollower reads after every commit unless it is throttled, as a consumer does. It needs a synctest bubble.
type runningFollower struct {
	*reader
	pace          *Pace
	committed     chan struct{}
	events, pages int // it counts only pages with events
}

// pacedLog is a fakeLog that announces its commits to running followers.
type pacedLog struct {
	*fakeLog
	followers []*runningFollower
}

func (l *pacedLog) run(t *testing.T, batches bool, typ string) *runningFollower {
	f := &runningFollower{reader: l.follow(t, typ), pace: NewPace(batches), committed: make(chan struct{}, 1)}
	f.ctx = FollowAt(t.Context(), f.pace)
	l.followers = append(l.followers, f)
	go func() {
		for f.ctx.Err() == nil {
			if n := len(f.next(fetchEvents)); n > 0 {
				l.lock.Lock()
				f.events, f.pages = f.events+n, f.pages+1
				l.lock.Unlock()
			}
			f.wait(f.ctx)
		}
	}()
	synctest.Wait()
	return f
}

func (f *runningFollower) wait(ctx context.Context) {
	f.log.Throttle(ctx, f.at)
	for ctx.Err() == nil && f.at == f.log.end() {
		select {
		case <-f.committed:
		case <-ctx.Done():
		}
	}
}

// seen returns the numbers of events and pages once all followers are blocked.
func (f *runningFollower) seen() (events, pages int) {
	synctest.Wait()
	f.log.lock.Lock()
	defer f.log.lock.Unlock()
	return f.events, f.pages
}

func (f *runningFollower) want(events int, when string) {
	f.t.Helper()
	if got, _ := f.seen(); got != events {
		f.t.Errorf("%s: got %d events, want %d", when, got, events)
	}
}

func (l *fakeLog) end() int64 {
	l.lock.Lock()
	defer l.lock.Unlock()
	return int64(len(l.types))
}

// takeReads returns the number of reads since its previous call.
func (l *fakeLog) takeReads() (reads int) {
	l.lock.Lock()
	defer l.lock.Unlock()
	reads, l.reads = l.reads, 0
	return reads
}

func (l *fakeLog) announce(typ string) {
	l.AnnounceEvents(l.end(), []eventstore.Write{{Events: []eventstore.EventData{{Type: typ}}}})
}

// commit appends one event in each of n commits. The followers find them all at once.
func (l *pacedLog) commit(typ string, n int, announce func(typ string)) {
	for range n {
		l.append(typ, 1)
		announce(typ)
	}
	for _, f := range l.followers {
		select {
		case f.committed <- struct{}{}:
		default:
		}
	}
	synctest.Wait()
}

// stream makes two commits every millisecond for five ticks, and then two more.
func (l *pacedLog) stream(typ string) (commits int) {
	for ; commits < 200; commits += 2 {
		l.commit(typ, 2, l.announce)
		time.Sleep(time.Millisecond)
		synctest.Wait()
	}
	l.commit(typ, 2, l.announce)
	return commits + 2
}

// withPacedLog runs test in a synctest bubble, starting at a tick.
func withPacedLog(t *testing.T, test func(t *testing.T, l *pacedLog)) {
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(backoff.NextTick(time.Now(), IdleTick)))
		test(t, &pacedLog{fakeLog: newLog()})
	})
}

func TestStreamOfCommitsIsReadOncePerTick(t *testing.T) {
	withPacedLog(t, func(t *testing.T, l *pacedLog) {
		view, saga := l.run(t, true, "busy"), l.run(t, false, "rare")
		l.stream("busy")
		_, before := view.seen()
		l.takeReads()
		commits := l.stream("busy")
		_, pages := view.seen()
		if reads := l.takeReads(); pages-before > 6 || reads > 12 {
			t.Errorf("%d commits took %d batches and %d reads, want at most 6 and 12", commits, pages-before, reads)
		}
		time.Sleep(2 * IdleTick)
		view.want(2*commits, "after the stream")
		saga.want(0, "after the stream")
	})
}

func TestOnlyBatchingFollowersAreDelayed(t *testing.T) {
	withPacedLog(t, func(t *testing.T, l *pacedLog) {
		saga := l.run(t, false, "busy")
		saga.want(l.stream("busy"), "during the stream")
	})
}

func TestSingleCommitsAreNeverDelayed(t *testing.T) {
	withPacedLog(t, func(t *testing.T, l *pacedLog) {
		view := l.run(t, true, "a")
		for i := range 50 {
			l.commit("a", 1, l.announce)
			view.want(i+1, "after one commit")
		}
	})
}

func TestIdleFollowerWakesForItsCommit(t *testing.T) {
	for name, announce := range map[string]func(*pacedLog, string){
		"known":   (*pacedLog).announce,
		"unknown": func(l *pacedLog, _ string) { l.AnnounceCommit() },
		"remote":  func(l *pacedLog, _ string) { l.AnnounceRemote() },
		"too many types": func(l *pacedLog, typ string) {
			for i := range 2 * maxUnread {
				l.announce(fmt.Sprint(i))
			}
			l.announce(typ)
		},
	} {
		withPacedLog(t, func(t *testing.T, l *pacedLog) {
			l.run(t, false, "never")
			saga := l.run(t, false, "rare")
			l.stream("busy")
			l.commit("rare", 1, func(typ string) { announce(l, typ) })
			time.Sleep(2 * scoutTick)
			saga.want(1, name)
			l.mu.Lock()
			defer l.mu.Unlock()
			if len(l.unread) > 0 {
				t.Errorf("%s: got %d unread kinds after the fetch, want 0", name, len(l.unread))
			}
		})
	}
}

// An open append can hold back the safe head, so the fetch that follows an announcement may not find its event.
func TestAnnouncedEventKeepsItsFollowerAwake(t *testing.T) {
	withPacedLog(t, func(t *testing.T, l *pacedLog) {
		saga := l.run(t, false, "rare")
		l.stream("busy")
		l.AnnounceEvents(l.end()+2, []eventstore.Write{{Events: []eventstore.EventData{{Type: "rare"}}}})
		synctest.Wait()
		l.commit("busy", 1, l.announce)
		l.commit("rare", 1, func(string) {})
		saga.want(1, "once the head has moved")
	})
}

func TestWaitersEndThePause(t *testing.T) {
	for name, wait := range map[string]func(*pacedLog, *runningFollower){
		"local":  func(_ *pacedLog, f *runningFollower) { f.pace.Hurry() },
		"remote": func(l *pacedLog, _ *runningFollower) { l.AnnounceRemote() },
	} {
		withPacedLog(t, func(t *testing.T, l *pacedLog) {
			view := l.run(t, true, "busy")
			commits := l.stream("busy")
			view.want(commits-2, name+", paused")
			wait(l, view)
			view.want(commits, name)
			l.commit("busy", 2, l.announce)
			view.want(commits+2, name+", the following commits")
		})
	}
}

func TestBacklogIsNotPaused(t *testing.T) {
	withPacedLog(t, func(t *testing.T, l *pacedLog) {
		view := l.run(t, true, "busy")
		commits := l.stream("busy")
		l.commit("busy", 3*fetchEvents, l.announce)
		time.Sleep(IdleTick)
		view.want(commits+3*fetchEvents, "one tick after a burst")
	})
}
