package fair

import (
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/daybook-go/daybook/internal/command/dispatch/queue"
)

// sharedQuota is a provider that several processes call. It refuses the calls beyond its quota. Use it in a
// bubble of package synctest.
type sharedQuota struct {
	quota, processes int
	// A process needs up to overhead to start a call, and again to finish it.
	overhead time.Duration
	// The processes share a machine, which sends at most one call in each interval.
	interval time.Duration
}

type sharedCall struct {
	process       *world
	ticket        Ticket[int]
	arrives, ends time.Time // ends is zero until the call has arrived
}

// refusals returns the calls that are refused until n are answered. A refused command is retried after half a second.
func (q sharedQuota) refusals(n int, random *rand.Rand) (refused int) {
	var (
		processes []*world
		calls     []*sharedCall
		accepted  []time.Time // when each leaves the provider
		retries   = map[*world][]time.Time{}
		sent      time.Time
	)
	for range q.processes {
		processes = append(processes, newProvider(nil).world)
	}
	after := func(t time.Time) time.Time { return t.Add(time.Duration(random.Int64N(int64(q.overhead)))) }
	due := func(t time.Time) bool { return !t.After(time.Now()) }
	for answered := 0; answered < n; time.Sleep(2 * time.Millisecond) {
		accepted = slices.DeleteFunc(accepted, due)
		calls = slices.DeleteFunc(calls, func(c *sharedCall) bool {
			switch {
			case !due(c.arrives):
			case c.ends.IsZero() && len(accepted) < q.quota:
				accepted = append(accepted, time.Now().Add(answerTime/2))
				c.ticket.Answered, c.ends = true, after(time.Now().Add(answerTime/2))
				answered++
			case c.ends.IsZero():
				c.ticket.Failed, c.ends = true, after(time.Now())
				retries[c.process] = append(retries[c.process], c.ends.Add(time.Second/2))
				refused++
			case due(c.ends):
				c.process.Finish(c.ticket)
				return true
			}
			return false
		})
		for _, p := range processes {
			waiting := len(retries[p])
			retries[p] = slices.DeleteFunc(retries[p], due)
			p.send(p.line("charge", "", queue.Retry), waiting-len(retries[p]))
			fresh := p.line("charge", "", queue.Normal)
			p.send(fresh, 100-len(fresh.items))
			for _, ticket := range p.running {
				if sent = sent.Add(q.interval); due(sent) {
					sent = time.Now()
				}
				calls = append(calls, &sharedCall{process: p, ticket: ticket, arrives: after(sent)})
			}
			p.running = nil
		}
	}
	return refused
}

// A busy machine sends too few calls to have most of them refused, and a process beside another gets some refused
// although it sends one at a time. Neither may pass for poison commands.
func TestQuotaIsFoundOnABusyMachine(t *testing.T) {
	const overhead = 10 * time.Millisecond
	for _, c := range []struct {
		sharedQuota
		answers, limit int
	}{
		{sharedQuota{quota: 20, processes: 2, overhead: overhead, interval: 3 * time.Millisecond}, 960, 400},
		{sharedQuota{quota: 3, processes: 1, overhead: overhead, interval: 12 * time.Millisecond}, 320, 250},
	} {
		for seed := range uint64(5) {
			synctest.Test(t, func(t *testing.T) {
				if refused := c.refusals(c.answers, rand.New(rand.NewPCG(seed, 1))); refused > c.limit {
					t.Errorf("%+v, seed %d: %d calls were refused", c, seed, refused)
				}
			})
		}
	}
}
