package chain

import (
	"context"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/daybook-go/daybook/eventstore"
)

// turnLog is a Store that records its turns. The tests run on the fake clock of synctest, so their sleeps take no time.
type turnLog struct {
	Store
	wait time.Duration // how long other processes have the turn

	mu    sync.Mutex
	held  []string
	taken int
}

func (l *turnLog) LockTurn(_ context.Context, streams ...eventstore.StreamID) func() {
	time.Sleep(l.wait)
	var ids []string
	for _, stream := range streams {
		ids = append(ids, stream.ID)
	}
	name := strings.Join(ids, "+")
	l.mu.Lock()
	defer l.mu.Unlock()
	l.taken++
	l.held = append(l.held, name)
	return func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.held = slices.DeleteFunc(l.held, func(other string) bool { return other == name })
	}
}

// process is a table whose streams have one letter each.
type process struct {
	t     *testing.T
	log   turnLog
	table Table
}

func accounts(letters string) (streams []eventstore.StreamID) {
	for _, letter := range letters {
		streams = append(streams, eventstore.StreamID{Category: "account", ID: string(letter)})
	}
	return streams
}

func withProcess(t *testing.T, contested string, test func(p *process)) {
	synctest.Test(t, func(t *testing.T) {
		p := &process{t: t}
		p.table.Store = &p.log
		p.contest(contested)
		test(p)
		time.Sleep(2 * contestLength)
		p.wantHeld("at the end")
	})
}

func (p *process) contest(letters string) {
	for _, stream := range accounts(letters) {
		p.table.Contest(stream)
	}
}

func (p *process) join(letters string) (leave func()) {
	return p.table.JoinTurn(p.t.Context(), accounts(letters)...)
}

func (p *process) settle(letter string, committed bool) {
	tip := extend(&p.table, accounts(letter)[0], Base{})
	tip.Fate.Settle(committed)
	p.table.Remove([]*Tip{tip})
}

func (p *process) wantHeld(when string, turns ...string) {
	p.t.Helper()
	synctest.Wait()
	p.log.mu.Lock()
	defer p.log.mu.Unlock()
	if !slices.Equal(p.log.held, turns) {
		p.t.Errorf("%s: got the turns %q, want %q", when, p.log.held, turns)
	}
}

func TestOnlyStreamsThatAreUsedTogetherShareATurn(t *testing.T) {
	withProcess(t, "abcd", func(p *process) {
		p.join("bxa")()
		p.join("cb")()
		p.join("dx")()
		synctest.Wait()
		first, second, third := p.join("a"), p.join("c"), p.join("dx")
		p.wantHeld("x is not contested", "a+b+c", "d")
		first()
		second()
		third()

		for range 3 {
			time.Sleep(contestLength / 2)
			p.contest("abcd")
			p.join("ba")()
		}
		synctest.Wait()
		defer p.join("a")()
		defer p.join("c")()
		p.wantHeld("c has not been used with the others for a while", "a+b", "c")
	})
}

func TestCommandOnTwoTurnsWaitsForBoth(t *testing.T) {
	withProcess(t, "ab", func(p *process) {
		first, second := p.join("a"), p.join("b")
		late := make(chan func(), 2)
		for _, letters := range []string{"ab", "a"} { // the second must not keep the turn on a open
			go func() { late <- p.join(letters) }()
			synctest.Wait()
		}
		first()
		p.wantHeld("one turn has ended", "b")
		second()
		p.wantHeld("both have ended", "a+b")
		(<-late)()
		(<-late)()
	})
}

func TestNewContestDoesNotCutATurnShort(t *testing.T) {
	withProcess(t, "a", func(p *process) {
		first := p.join("a")
		p.contest("b")
		second := p.join("ba")
		p.wantHeld("b has become contested", "a")
		first()
		second()
		synctest.Wait()
		defer p.join("a")()
		p.wantHeld("the next turn", "a+b")
	})
}

func TestBusyTurnStaysOpenForItsLength(t *testing.T) {
	for wait, length := range map[time.Duration]time.Duration{0: turnLength, roundLength - turnLength/2: turnLength / 2, roundLength: 0} {
		withProcess(t, "a", func(p *process) {
			p.log.wait = wait
			var leaves []func()
			for range busyTurn {
				leaves = append(leaves, p.join("a"))
			}
			p.log.wait = 0
			for _, leave := range leaves[1:] {
				leave()
			}
			leave, begun := leaves[0], time.Now()
			for p.log.taken == 1 {
				p.settle("a", true)
				open := time.Since(begun)
				leave()
				time.Sleep(turnPause / 2) // the caller prepares its next command
				leave = p.join("a")
				if (p.log.taken == 1) != (open < length) {
					p.t.Fatalf("got %d turns after %v and a wait of %v, want the second after %v", p.log.taken, open, wait, length)
				}
			}
			leave()
		})
	}
}

func TestQuietTurnEndsWithItsLastCommand(t *testing.T) {
	withProcess(t, "a", func(p *process) {
		p.join("a")()
		p.wantHeld("the command has left")
	})
}

func TestHangingCommandDoesNotKeepTheTurn(t *testing.T) {
	withProcess(t, "a", func(p *process) {
		hanging := p.join("a")
		time.Sleep(maxHold)
		p.wantHeld("the command hangs")
		next := p.join("a")
		hanging()
		p.wantHeld("it has left its own turn", "a")
		next()
	})
}

func TestCancelledCallerLeavesTheTurnToTheOthers(t *testing.T) {
	withProcess(t, "a", func(p *process) {
		p.log.wait = 10 * time.Millisecond
		ctx, cancel := context.WithTimeout(p.t.Context(), time.Millisecond)
		defer cancel()
		start := time.Now()
		p.table.JoinTurn(ctx, accounts("a")...)()
		if waited := time.Since(start); waited != time.Millisecond {
			p.t.Errorf("the caller waited for %v", waited)
		}
		defer p.join("a")()
		p.wantHeld("another caller has joined", "a")
		if p.log.taken != 1 {
			p.t.Errorf("got %d turns, want the first to serve both", p.log.taken)
		}
	})
}

func TestStreamIsCurrentFromItsCommitToTheEndOfTheTurn(t *testing.T) {
	withProcess(t, "ab", func(p *process) {
		want := func(when string, current bool) {
			p.t.Helper()
			synctest.Wait()
			if a, b := p.table.Current(accounts("a")[0]), p.table.Current(accounts("b")[0]); a != current || b {
				p.t.Errorf("%s: got %t and %t, want %t and false", when, a, b, current)
			}
		}
		p.settle("a", true)
		leave := p.join("ab")
		want("a commit before the turn", false)
		p.settle("a", true)
		want("a commit in the turn", true)
		p.settle("a", false)
		want("a rejection", false)
		p.settle("a", true)
		leave()
		want("after the turn", false)
	})
}

func TestTurnHasABoundedNumberOfLocks(t *testing.T) {
	withProcess(t, "", func(p *process) {
		var streams []eventstore.StreamID
		for n := range 2 * maxTurnStreams {
			streams = append(streams, eventstore.StreamID{Category: "account", ID: strconv.Itoa(n)})
			p.table.Contest(streams[n])
		}
		for _, used := range [][]eventstore.StreamID{streams, streams[maxTurnStreams/2:]} {
			leave := p.table.JoinTurn(p.t.Context(), used...)
			if locks := strings.Count(p.log.held[0], "+") + 1; locks > maxTurnStreams {
				p.t.Errorf("got %d locks, want at most %d", locks, maxTurnStreams)
			}
			leave()
			synctest.Wait()
		}
		if p.table.Contested(streams[1]) {
			p.t.Error("a group that is too large for a turn stays contested")
		}
	})
}
