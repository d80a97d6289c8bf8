package logtail

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
	"github.com/daybook-go/daybook/internal/worker/demand"
)

const (
	interval  = demand.DefaultInterval
	shortPoll = 50 * time.Millisecond
)

// pacedLog is a fakeLog that announces its commits to running followers, as a listening store does.
type pacedLog struct {
	*fakeLog
	committed backoff.Signal
}

// withPacedLog runs test in a synctest bubble, starting at a tick.
func withPacedLog(t *testing.T, test func(t *testing.T, l *pacedLog)) {
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(backoff.NextTick(time.Now(), demand.MaxRest)))
		l := &pacedLog{fakeLog: newLog()}
		l.Demands.SetListening(true)
		l.Demands.Expect = func(position int64) {
			if l.Expect(position) {
				l.committed.Broadcast()
			}
		}
		test(t, l)
	})
}

// runningFollower reads and waits as a consumer does.
type runningFollower struct {
	*reader
	pace          *demand.Pace
	events, pages atomic.Int64 // it counts only pages with events
}

func (l *pacedLog) view(t *testing.T, typ string) *runningFollower {
	return l.run(t, true, typ, fetchEvents)
}
func (l *pacedLog) saga(t *testing.T, typ string) *runningFollower {
	return l.run(t, false, typ, fetchEvents)
}

func (l *pacedLog) run(t *testing.T, collects bool, typ string, limit int) *runningFollower {
	f := &runningFollower{reader: l.follow(t, typ), pace: demand.NewPace(typ)}
	f.ctx = FollowAt(t.Context(), f.pace)
	go func() {
		for f.ctx.Err() == nil {
			n := len(f.next(limit))
			f.pace.SetStored(f.at)
			if n > 0 {
				f.events.Add(int64(n))
				f.pages.Add(1)
			}
			if n > 0 && collects {
				f.pace.Collect(demand.Batch{Began: time.Now(), Ended: time.Now(), Several: n > 1})
			}
			l.wait(f.ctx, f.at)
		}
	}()
	synctest.Wait()
	return f
}

// wait is the Wait of a store's log.
func (l *pacedLog) wait(ctx context.Context, after int64) {
	began := time.Now()
	_ = l.Wait(ctx, after, func(quiet time.Duration) error { // the caller checks ctx
		committed := l.committed.After(l.committed.Generation())
		l.mu.Lock()
		announced := l.anyAfter(after)
		l.mu.Unlock()
		if !announced || l.safe() == after {
			backoff.SleepOrWake(ctx, time.Until(began.Add(max(quiet, shortPoll))), committed)
		}
		return nil
	})
}

func (f *runningFollower) want(events int, when string) {
	f.t.Helper()
	synctest.Wait()
	if got := f.events.Load(); got != int64(events) {
		f.t.Errorf("%s: got %d events, want %d", when, got, events)
	}
}

func (l *fakeLog) highest() int64 {
	l.lock.Lock()
	defer l.lock.Unlock()
	return int64(len(l.types))
}

func (l *fakeLog) safe() int64 {
	l.lock.Lock()
	defer l.lock.Unlock()
	return int64(len(l.types)) - l.heldBack
}

func (l *fakeLog) holdBack(events int64) {
	l.lock.Lock()
	defer l.lock.Unlock()
	l.heldBack = events
}

// takeReads returns the number of reads since its previous call.
func (l *fakeLog) takeReads() (reads int) {
	l.lock.Lock()
	defer l.lock.Unlock()
	reads, l.reads = l.reads, 0
	return reads
}

// store appends events without announcing them, and returns their hint.
func (l *fakeLog) store(typ string, n int) Hint {
	l.append(typ, n)
	return Hint{Last: l.highest(), Count: int64(n), Kinds: []Kind{{Type: typ}}}
}

func (l *pacedLog) tell(h Hint) {
	l.Announce(h)
	l.committed.Broadcast()
	synctest.Wait()
}

func (l *pacedLog) commit(typ string, n int) { l.tell(l.store(typ, n)) }

// stream commits two events every 5 ms for a second, and then two more. It ends at a tick.
func (l *pacedLog) stream(typ string) (events int) {
	for ; events < 400; events += 2 {
		l.commit(typ, 2)
		time.Sleep(5 * time.Millisecond)
		synctest.Wait()
	}
	l.commit(typ, 2)
	return events + 2
}

func TestStreamOfCommitsIsReadOncePerTick(t *testing.T) {
	for _, listening := range []bool{true, false} {
		withPacedLog(t, func(t *testing.T, l *pacedLog) {
			l.Demands.SetListening(listening)
			view, saga := l.view(t, "busy"), l.saga(t, "rare")
			l.takeReads()
			events := l.stream("busy")
			ticks := int(time.Second/l.Demands.Tick()) + 1
			if pages, reads := int(view.pages.Load()), l.takeReads(); pages != ticks || reads > 2*ticks {
				t.Errorf("listening %t: got %d batches and %d reads in %d ticks", listening, pages, reads, ticks)
			}
			time.Sleep(l.Demands.Tick())
			view.want(events, "one tick after the stream")
			saga.want(0, "after the stream")
		})
	}
}

func TestOnlyCollectingFollowersAreDelayed(t *testing.T) {
	withPacedLog(t, func(t *testing.T, l *pacedLog) {
		saga := l.saga(t, "busy")
		saga.want(l.stream("busy"), "during the stream")
	})
}

func TestCommitAfterAPauseIsNotDelayed(t *testing.T) {
	withPacedLog(t, func(t *testing.T, l *pacedLog) {
		view := l.view(t, "a")
		for i := range 5 {
			l.commit("a", 1)
			view.want(i+1, "after a pause")
			time.Sleep(interval + time.Millisecond)
		}
	})
}

func TestSingleCommitsAreNeverDelayedOnAQuickTick(t *testing.T) {
	for name, quicken := range map[string]func(*demand.Board){
		"not listening": func(b *demand.Board) { b.SetListening(false) },
		"attended":      func(b *demand.Board) { b.Ask(demand.Demand{Consumer: "a", For: time.Second}) },
	} {
		withPacedLog(t, func(t *testing.T, l *pacedLog) {
			view := l.view(t, "a")
			l.commit("a", 1)
			l.commit("a", 1)
			view.want(1, "before it is "+name)
			quicken(&l.Demands)
			for i := range 50 {
				view.want(i+2, name)
				l.commit("a", 1)
			}
		})
	}
}

func TestIdleFollowerWakesForItsCommit(t *testing.T) {
	for name, announce := range map[string]func(*pacedLog, Hint){
		"known":   (*pacedLog).tell,
		"unknown": func(l *pacedLog, _ Hint) { l.tell(Hint{Unknown: true}) },
		"renamed": func(l *pacedLog, h Hint) {
			h.Kinds = nil
			h.AddEvent("", &eventstore.EventData{Type: "new", Metadata: eventstore.Metadata{Headers: map[string]string{upcast.ReplacesHeader: "(new<rare)"}}})
			l.tell(h)
		},
		"too many types in one hint": func(l *pacedLog, h Hint) {
			var merged Hint
			for i := range maxKinds {
				merged.AddEvent("", &eventstore.EventData{Type: fmt.Sprint(i)})
			}
			merged.Merge(h)
			l.tell(merged)
		},
		"too many unread types": func(l *pacedLog, h Hint) {
			for i := range 2 * maxUnread {
				l.Announce(Hint{Last: h.Last, Count: 1, Kinds: []Kind{{Type: fmt.Sprint(i)}}})
			}
			l.tell(h)
		},
	} {
		withPacedLog(t, func(t *testing.T, l *pacedLog) {
			l.saga(t, "never")
			saga := l.saga(t, "rare")
			l.stream("busy")
			announce(l, l.store("rare", 1))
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
func TestEventThatWasHeldBackIsFoundWhenTheHeadMoves(t *testing.T) {
	for _, unknown := range []bool{false, true} {
		withPacedLog(t, func(t *testing.T, l *pacedLog) {
			l.saga(t, "never")
			saga := l.saga(t, "rare")
			l.stream("busy")
			open, h := l.store("busy", 1), l.store("rare", 1)
			l.holdBack(2)
			if unknown {
				h = Hint{Unknown: true}
			}
			l.tell(h)
			l.takeReads()
			time.Sleep(30 * scoutTick)
			saga.want(0, "behind an open append")
			if reads := l.takeReads(); reads > 2 {
				t.Errorf("got %d reads while the head was held back, want at most 2", reads)
			}
			l.holdBack(0)
			l.tell(open)
			time.Sleep(2 * scoutTick)
			saga.want(1, "once the head has moved")
		})
	}
}

func TestDemandEndsThePauseOfItsConsumer(t *testing.T) {
	withPacedLog(t, func(t *testing.T, l *pacedLog) {
		view := l.view(t, "busy")
		events := l.stream("busy")
		l.Demands.Ask(demand.Demand{Consumer: "other", Position: l.highest()})
		view.want(events-2, "after a demand on another consumer")
		l.Demands.Ask(demand.Demand{Consumer: "busy", Position: l.highest()})
		view.want(events, "after the demand")
		l.commit("busy", 2)
		view.want(events, "after commits that nobody waits for")
	})
}

func TestViewReadsToTheEndOfTheLogAtItsTick(t *testing.T) {
	withPacedLog(t, func(t *testing.T, l *pacedLog) {
		view := l.view(t, "busy")
		l.view(t, "rare")
		events := l.stream("busy")
		l.commit("rare", 1) // leaves some of the view's events in the buffer
		l.commit("busy", 1)
		time.Sleep(interval)
		view.want(events+1, "at the next tick")
	})
}

func TestBacklogIsNotPaused(t *testing.T) {
	withPacedLog(t, func(t *testing.T, l *pacedLog) {
		view, shortPages := l.view(t, "busy"), l.run(t, true, "busy", 10)
		events := l.stream("busy")
		l.commit("busy", 3*fetchEvents+100)
		view.want(events+3*fetchEvents+100, "after a burst")
		shortPages.want(events+3*fetchEvents+100, "with short pages")
	})
}

func TestLostHintCostsOnlyTime(t *testing.T) {
	for name, then := range map[string]func(*pacedLog){
		"a poll":   func(*pacedLog) { time.Sleep(interval) },
		"a waiter": func(l *pacedLog) { l.Demands.Ask(demand.Demand{Position: l.highest()}) },
		"the next hint": func(l *pacedLog) {
			l.commit("busy", 1)
			time.Sleep(demand.QuickTick)
		},
	} {
		withPacedLog(t, func(t *testing.T, l *pacedLog) {
			saga := l.saga(t, "rare")
			l.commit("busy", 1)
			l.store("rare", 1)
			then(l)
			saga.want(1, "after "+name)
		})
	}
}

func TestWriterWithoutHintsIsPolledOften(t *testing.T) {
	withPacedLog(t, func(t *testing.T, l *pacedLog) {
		saga := l.saga(t, "a")
		l.store("a", 1)
		time.Sleep(interval)
		for i := range 10 {
			saga.want(i+1, "after a poll")
			l.store("a", 1)
			time.Sleep(shortPoll)
		}
	})
}

func TestWrongHintIsForgotten(t *testing.T) {
	withPacedLog(t, func(t *testing.T, l *pacedLog) {
		view := l.view(t, "busy")
		l.tell(Hint{Last: 1 << 60, Kinds: []Kind{{Type: "busy"}}})
		view.want(l.stream("busy")-2, "during a stream")
		if pages := view.pages.Load(); pages > 5 {
			t.Errorf("got %d batches in a second, want 5", pages)
		}
	})
}
