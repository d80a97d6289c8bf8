// Package journal posts entries of several legs to the accounts of an App.
//
// The program clerk links this package with the latest release, so it may use only that release's API.
package journal

import (
	"context"
	"crypto/rand"
	"fmt"
	mathrand "math/rand/v2"
	"sync"
	"time"
)

// Funds is the opening balance of each account. No run can overdraw it.
const Funds = 1_000_000_000_000

// Leg changes the balance of one numbered account.
type Leg struct {
	Account int
	Cents   int64
}

// Entry has legs on distinct accounts, whose sum is zero.
type Entry struct{ Legs []Leg }

// Workload describes the entries that one process posts in a round.
type Workload struct {
	// Shared is the number of accounts that all callers use. They have the lowest numbers.
	Shared int
	// Independent makes each entry pay from the caller's own account into one shared account.
	Independent bool
	// Callers post one entry after another. They are numbered from FirstCaller.
	Callers, FirstCaller int
	// PerSecond replaces the callers by entries at independent, uniform times. None waits for an earlier one.
	PerSecond float64
	Duration  time.Duration
}

// next returns a random entry. Of ten on shared accounts, six have two legs, and the others 4, 8, 9 and 13.
func (w Workload) next(caller int) Entry {
	accounts := []int{w.Shared + caller, mathrand.N(w.Shared)}
	if !w.Independent {
		accounts = mathrand.Perm(w.Shared)[:[]int{2, 2, 2, 2, 2, 2, 4, 8, 9, 13}[mathrand.N(10)]]
	}
	legs := []Leg{{Account: accounts[0]}}
	for _, account := range accounts[1:] {
		cents := 1 + mathrand.Int64N(1000)
		legs[0].Cents -= cents
		legs = append(legs, Leg{account, cents})
	}
	return Entry{legs}
}

// Run posts the entries, each under a new idempotency key. A failed entry is counted, and its caller continues.
func (w Workload) Run(ctx context.Context, post func(ctx context.Context, key string, e Entry) error) (sent Tally) {
	var mu sync.Mutex
	send := func(caller int) {
		e, start := w.next(caller), time.Now()
		err := post(ctx, rand.Text(), e)
		took := time.Since(start)
		mu.Lock()
		defer mu.Unlock()
		sent.count(e, took, err)
	}
	var running sync.WaitGroup
	end := time.Now().Add(w.Duration)
	for n := range w.Callers {
		running.Go(func() {
			for time.Now().Before(end) && ctx.Err() == nil {
				send(w.FirstCaller + n)
			}
		})
	}
	for range int(w.PerSecond * w.Duration.Seconds()) {
		running.Go(func() {
			time.Sleep(mathrand.N(w.Duration))
			send(0)
		})
	}
	running.Wait()
	return sent
}

// Tally is what the callers saw. It is kept without the ledger, so that it can audit that.
type Tally struct {
	Entries   int64         // those that were acknowledged
	Changes   map[int]int64 // the sums of their legs, by account
	Slowest   time.Duration
	Decisions int64
	Failed    int
	Failure   string // the error of one failed entry
}

func (t *Tally) count(e Entry, took time.Duration, err error) {
	if err != nil {
		t.Add(Tally{Failed: 1, Failure: err.Error()})
		return
	}
	t.Add(Tally{Entries: 1, Slowest: took})
	for _, leg := range e.Legs {
		t.Changes[leg.Account] += leg.Cents
	}
}

// Add adds other to t.
func (t *Tally) Add(other Tally) {
	if t.Changes == nil {
		t.Changes = map[int]int64{}
	}
	for account, cents := range other.Changes {
		t.Changes[account] += cents
	}
	t.Entries += other.Entries
	t.Slowest = max(t.Slowest, other.Slowest)
	t.Decisions += other.Decisions
	t.Failed += other.Failed
	if t.Failure == "" {
		t.Failure = other.Failure
	}
}

// Audit returns an error unless the balances, by account, result from exactly the acknowledged entries.
func (t Tally) Audit(balances []int64) error {
	for account, got := range balances {
		if want := Funds + t.Changes[account]; got != want {
			return fmt.Errorf("audit: account %d has the balance %d, want %d", account, got, want)
		}
	}
	return nil
}
