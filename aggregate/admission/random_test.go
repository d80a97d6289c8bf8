package admission_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/daybook-go/daybook/aggregate/admission"
)

// Requests arrive, cancel and finish in random order. The limit and the queue bound always hold, requests wait only
// while all slots are in use, and the gate is empty at the end.
func TestRandomHistories(t *testing.T) {
	var sum admission.Stats
	for seed := range uint64(300) {
		r := rand.New(rand.NewPCG(seed, 0))
		steps := make([]int, 200)
		for i := range steps {
			steps[i] = r.IntN(1 << 20)
		}
		limit, queueSize := 1+r.IntN(4), 1+r.IntN(8)
		s, problem := runHistory(t, limit, queueSize, steps)
		if problem != "" {
			t.Fatalf("seed %d, limit %d, queue %d: %s", seed, limit, queueSize, problem)
		}
		sum.Admitted, sum.Cancelled = sum.Admitted+s.Admitted, sum.Cancelled+s.Cancelled
		sum.Shed.QueueFull += s.Shed.QueueFull
		sum.Shed.Displaced += s.Shed.Displaced
		sum.Shed.OverShare += s.Shed.OverShare
		sum.Shed.WaitedTooLong += s.Shed.WaitedTooLong
		sum.Shed.Stale += s.Shed.Stale
	}
	t.Logf("%d admitted, %d cancelled, rejected %+v", sum.Admitted, sum.Cancelled, sum.Shed)
	if c := sum.Shed; min(sum.Admitted, sum.Cancelled, c.QueueFull, c.Displaced, c.OverShare, c.WaitedTooLong, c.Stale) < 50 {
		t.Errorf("got %+v, want every outcome at least 50 times", sum)
	}
}

// runHistory runs steps in virtual time. It returns the final stats, and a description of the first violated invariant.
func runHistory(t *testing.T, limit, queueSize int, steps []int) (end admission.Stats, problem string) {
	synctest.Test(t, func(t *testing.T) {
		g := newGate(t, admission.Config{Queue: queueSize, MinConcurrency: limit, MaxConcurrency: limit})
		var calls []*admitCall
		passes := func() (held []*admitCall) {
			for _, q := range calls {
				if q.returned.Load() && q.pass != nil {
					held = append(held, q)
				}
			}
			return held
		}
		check := func(step int) {
			synctest.Wait()
			s, waiting, running, operators := g.Stats(), 0, 0, 0
			for _, q := range calls {
				switch {
				case !q.returned.Load():
					waiting++
				case q.pass == nil && q.err == nil, q.pass != nil && q.err != nil:
					problem = fmt.Sprintf("step %d: pass %t with error %v", step, q.pass != nil, q.err)
				case q.class == admission.Operator && q.err != nil:
					problem = fmt.Sprintf("step %d: an operator request failed with %v", step, q.err)
				case q.pass != nil && q.class == admission.Operator:
					operators++
				case q.pass != nil:
					running++
				}
			}
			if problem == "" && (waiting != s.Waiting() || running != s.Running || operators != s.Operators || running > limit || waiting > queueSize ||
				waiting > 0 && running < limit || s.Tenants > waiting) {
				problem = fmt.Sprintf("step %d: counted %d waiting, %d running and %d operators; the gate reports %+v", step, waiting, running, operators, s)
			}
		}
		for i, step := range steps {
			kind, pick := step%8, step/8
			switch {
			case kind < 4:
				timeout := time.Duration(pick%7) * 300 * time.Millisecond // 0 means no deadline
				r := admission.Request{Class: admission.Class(pick / 7 % 4), Tenant: fmt.Sprint(pick / 28 % 3)}
				calls = append(calls, startAdmit(t, g, r, timeout))
			case kind == 4 && len(calls) > 0:
				calls[pick%len(calls)].cancel()
			case kind == 5:
				elapse(time.Duration(pick%300) * time.Millisecond)
			default:
				if held := passes(); len(held) > 0 {
					q := held[pick%len(held)]
					q.pass.Done([]error{nil, context.Canceled, errors.New("refused")}[pick%3])
					q.pass.Done(nil)
					q.pass, q.err, q.class = nil, errors.New("done"), admission.Normal
				}
			}
			if check(i); problem != "" {
				return
			}
		}
		for range len(calls) + 1 {
			for _, q := range passes() {
				q.pass.Done(nil)
				q.pass, q.err, q.class = nil, errors.New("done"), admission.Normal
			}
			if check(-1); problem != "" {
				return
			}
		}
		end = g.Stats()
		if s := end; s.Waiting()+s.Running+s.Operators+s.Tenants != 0 {
			problem = fmt.Sprintf("the gate is not empty: %+v", s)
		}
	})
	return end, problem
}

// Many goroutines use one gate in real time, with random timeouts.
func TestConcurrentClientsWithFixedLimit(t *testing.T) {
	const clients, each, limit = 64, 50, 3
	g := newGate(t, admission.Config{MinConcurrency: limit, MaxConcurrency: limit})
	runClients(t, g, clients, each, limit)
}

// runClients sends requests from concurrent clients, and checks that at most limit of them run at once.
func runClients(t *testing.T, g *admission.Gate, clients, each, limit int) {
	t.Helper()
	var running, served atomic.Int64
	ended := make(chan struct{}, clients)
	for c := range clients {
		go func() {
			defer func() { ended <- struct{}{} }()
			r := rand.New(rand.NewPCG(uint64(c), 0))
			for i := range each {
				ctx, cancel := context.WithTimeout(t.Context(), time.Duration(r.IntN(3000))*time.Microsecond)
				if i%3 == 0 {
					cancel()
				}
				class := admission.Class(r.IntN(3))
				pass, err := g.Admit(ctx, admission.Request{Class: class, Tenant: fmt.Sprint(r.IntN(5))})
				switch {
				case err == nil:
					if n := running.Add(1); n > int64(limit) {
						t.Errorf("%d requests run at once, which exceeds the limit", n)
					}
					served.Add(1)
					for range r.IntN(1000) {
						_ = g.Stats()
					}
					running.Add(-1)
					pass.Done(ctx.Err())
					pass.Done(nil)
				case !errors.Is(err, admission.ErrOverloaded) && ctx.Err() == nil:
					t.Errorf("got error %v, want ErrOverloaded or a context error", err)
				}
				cancel()
			}
		}()
	}
	for range clients {
		<-ended
	}
	wantEmpty(t, g)
	s := g.Stats()
	if uint64(served.Load()) != s.Admitted || s.Admitted+s.Cancelled+s.Shed.Total() != uint64(clients*each) || s.Admitted == 0 {
		t.Errorf("%d of %d requests were served, which does not match %+v", served.Load(), clients*each, s)
	}
}
