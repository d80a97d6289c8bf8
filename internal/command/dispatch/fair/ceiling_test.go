package fair

import (
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/daybook-go/daybook/internal/command/dispatch/queue"
)

const (
	answerTime, refusalTime = 200 * time.Millisecond, 10 * time.Millisecond
	// A world of 64 workers gets fullRate answers a second.
	fullRate = 64 * int(time.Second/answerTime)
)

// provider serves an endless backlog. Use it in a bubble of package synctest.
type provider struct {
	*world
	// accepts decides about a call, given the accepted ones in flight.
	accepts  func(inFlight int) bool
	accepted int
	flights  []flight
}

type flight struct {
	ticket Ticket[int]
	ends   time.Time
}

func newProvider(accepts func(inFlight int) bool) *provider {
	p := &provider{world: newWorld(64), accepts: accepts}
	p.cfg.CallsOut = func(string) bool { return true }
	return p
}

// serve returns the answers and the failures of each second.
func (p *provider) serve(seconds int) (answers, failures int) {
	line := p.line("charge", "", queue.Normal)
	for end := time.Now().Add(time.Duration(seconds) * time.Second); time.Now().Before(end); time.Sleep(refusalTime / 2) {
		p.flights = slices.DeleteFunc(p.flights, func(f flight) bool {
			if f.ends.After(time.Now()) {
				return false
			}
			if f.ticket.Answered {
				answers++
				p.accepted--
			} else {
				failures++
			}
			p.Finish(f.ticket)
			return true
		})
		p.send(line, 100-len(line.items))
		for _, ticket := range p.running {
			took := refusalTime
			if ticket.Answered = p.accepts(p.accepted); ticket.Answered {
				p.accepted++
				took = answerTime
			}
			ticket.Failed = !ticket.Answered
			p.flights = append(p.flights, flight{ticket, time.Now().Add(took)})
		}
		p.running = nil
	}
	return answers / seconds, failures / seconds
}

func TestCallsFollowTheQuotaOfAProvider(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newProvider(nil)
		for _, quota := range []int{20, 50, 2, 0, 10, 1, 64} {
			p.accepts = func(inFlight int) bool { return inFlight < quota }
			p.serve(10)
			if answers, failures := p.serve(30); quota > 0 && (answers < fullRate*quota/64*9/10 || failures > answers/5) {
				t.Errorf("a quota of %d gave %d answers and %d failures a second", quota, answers, failures)
			}
		}
	})
}

func TestPoisonCommandsCostTheOthersLittle(t *testing.T) {
	for _, percent := range []int{10, 25, 50} {
		synctest.Test(t, func(t *testing.T) {
			random := rand.New(rand.NewPCG(1, 2))
			p := newProvider(func(int) bool { return random.IntN(100) >= percent })
			if answers, _ := p.serve(120); answers < fullRate*8/10 {
				t.Errorf("with %d%% of poison, %d calls a second were answered, of at most %d", percent, answers, fullRate)
			}
		})
	}
}

func TestPoisonBelowAThirdSetsNoCeiling(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		random := rand.New(rand.NewPCG(1, 2))
		p := newProvider(func(int) bool { return true })
		p.serve(2)
		p.accepts = func(int) bool { return random.IntN(100) >= 30 }
		if answers, _ := p.serve(40); answers < fullRate*95/100 {
			t.Errorf("%d calls a second were answered, of at most %d", answers, fullRate)
		}
	})
}

func TestCeilingHoldsNoOtherTenantAndYieldsToCallsThatHang(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newProvider(nil).world
		line := w.line("charge", "acme", queue.Normal)
		w.send(line, 20)
		for _, ticket := range w.running[3:] {
			ticket.Failed = true
			w.Finish(ticket)
		}
		if own, others := w.send(line, 10), w.send(w.line("charge", "bolt", queue.Normal), 10); own != 0 || others != 10 {
			t.Errorf("%d calls started under the ceiling and %d of another tenant, want 0 and 10", own, others)
		}
		time.Sleep(ProbeEvery)
		if got := w.send(line, 0); got != 10 {
			t.Errorf("%d calls started beside three that hang, want 10", got)
		}
	})
}

func TestFailedRetriesHoldNoFirstAttempt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newProvider(nil).world
		fresh, retries := w.line("charge", "", queue.Normal), w.line("charge", "", queue.Retry)
		w.send(fresh, 2)
		w.send(retries, 30)
		for _, ticket := range w.running[2:] {
			ticket.Failed = true
			w.Finish(ticket)
		}
		if again, first := w.send(retries, 10), w.send(fresh, 10); again != 0 || first != 10 {
			t.Errorf("%d retries and %d first attempts started, want 0 and 10", again, first)
		}
	})
}

func TestLeniencyEndsWithItsCause(t *testing.T) {
	for name, end := range map[string]func(*provider){
		"the poison is gone": func(p *provider) {
			p.accepts = func(int) bool { return true }
			p.serve(20)
		},
		"the commands have paused": func(*provider) { time.Sleep(2 * ProbeEvery) },
	} {
		synctest.Test(t, func(t *testing.T) {
			random := rand.New(rand.NewPCG(1, 2))
			p := newProvider(func(int) bool { return random.IntN(2) == 0 })
			c := &p.line("charge", "", queue.Normal).Lane.ceilings.first
			for range 20 {
				if p.serve(1); c.lenient {
					break
				}
			}
			if !c.lenient {
				t.Fatal("poison commands have not made the ceiling lenient")
			}
			end(p)
			if c.storm(5); c.strictUntil.After(time.Now()) {
				t.Errorf("%s, but the next storm has blamed the leniency", name)
			}
		})
	}
}

func TestPoisonThatIsGoneExcusesNoFailures(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		random := rand.New(rand.NewPCG(1, 2))
		p := newProvider(func(int) bool { return random.IntN(2) == 0 })
		c := &p.line("charge", "", queue.Normal).Lane.ceilings.first
		if p.serve(30); c.odds < 0.5 {
			t.Fatalf("with half of the commands failing, the odds are %v", c.odds)
		}
		p.accepts = func(int) bool { return true }
		if p.serve(10); c.odds != 0 {
			t.Errorf("without failures, the odds are still %v", c.odds)
		}
	})
}
