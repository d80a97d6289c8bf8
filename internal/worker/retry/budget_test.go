package retry_test

import (
	"math"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/daybook-go/daybook/internal/worker/retry"
)

var start = time.Date(2030, 1, 2, 3, 4, 5, 0, time.UTC)

// countAllowed asks for a number of retries and returns how many the budget allows.
func countAllowed(budget *retry.Budget, now time.Time, asked int) int {
	n := 0
	for range asked {
		if ok, _ := budget.AllowRetry(now); ok {
			n++
		}
	}
	return n
}

func TestIdleBudgetAllowsFloor(t *testing.T) {
	t.Parallel()
	var budget retry.Budget
	if got := countAllowed(&budget, start, 150); got != 100 {
		t.Errorf("%d retries at once, want 10 a second over 10 s", got)
	}
	ok, wait := budget.AllowRetry(start)
	if ok || wait <= 0 || wait > 10*time.Second {
		t.Errorf("retry over budget: got %v, %v, want false and a wait of up to 10 s", ok, wait)
	}
	if got := countAllowed(&budget, start.Add(9999*time.Millisecond), 150); got != 0 {
		t.Errorf("got %d more retries within 10 s, want 0", got)
	}
	if got := countAllowed(&budget, start.Add(10*time.Second+250*time.Millisecond), 150); got != 100 {
		t.Errorf("got %d retries after 10 s, want 100", got)
	}
}

func TestBudgetIsAShareOfFirstAttempts(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		budget      *retry.Budget
		first, want int
	}{
		{&retry.Budget{}, 0, 100},
		{&retry.Budget{}, 500, 100},
		{&retry.Budget{}, 505, 101},
		{&retry.Budget{}, 10_000, 2000},
		{&retry.Budget{}, -10_000, 100},
		{&retry.Budget{Share: 2}, 1000, 2000},
		{&retry.Budget{Share: 0.01, Floor: 1}, 2000, 20},
		{&retry.Budget{Share: 0.01, Floor: 1}, 0, 10},
		{&retry.Budget{Share: 1e300, Floor: math.MaxInt}, math.MaxInt, 5000},
	} {
		budget := c.budget
		budget.RecordFirstAttempts(start, c.first)
		if got := countAllowed(budget, start, 5000); got != c.want {
			t.Errorf("share %v, floor %d, %d first attempts: %d retries, want %d", budget.Share, budget.Floor, c.first, got, c.want)
		}
	}
	budget := new(retry.Budget)
	budget.RecordFirstAttempts(start, 10_000)
	if got := countAllowed(budget, start.Add(10*time.Second), 5000); got != 100 {
		t.Errorf("after 10 s without work: %d retries, want the floor", got)
	}
}

// Under random load, the retries in any 10 s never exceed the share of first attempts or the floor.
func TestBudgetHoldsOverEveryWindow(t *testing.T) {
	t.Parallel()
	type event struct {
		at           time.Time
		first, retry int
	}
	for seed := range uint64(8) {
		random := rand.New(rand.NewPCG(seed, 2))
		budget := new(retry.Budget)
		var window []event // the last 10 s; first and retries are its totals
		first, retries := 0, 0
		now, postponed, allowed := start, 0, 0
		for range 20_000 {
			now = now.Add(time.Duration(random.ExpFloat64() * float64(5*time.Millisecond)))
			if random.IntN(3000) == 0 {
				now = now.Add(time.Duration(random.IntN(15)) * time.Second)
			}
			if random.IntN(2) == 0 {
				n := random.IntN(4)
				budget.RecordFirstAttempts(now, n)
				window, first = append(window, event{now, n, 0}), first+n
				continue
			}
			ok, wait := budget.AllowRetry(now)
			if !ok {
				postponed++
				if wait <= 0 || wait > 10*time.Second {
					t.Fatalf("seed %d: got a wait of %v, want up to 10 s", seed, wait)
				}
				continue
			}
			allowed++
			window, retries = append(window, event{now, 0, 1}), retries+1
			for ; now.Sub(window[0].at) >= 10*time.Second; window = window[1:] {
				first, retries = first-window[0].first, retries-window[0].retry
			}
			if float64(retries) > max(100, 0.2*float64(first)) {
				t.Fatalf("seed %d: %d retries and %d first attempts in 10 s", seed, retries, first)
			}
		}
		if postponed == 0 || allowed < 1000 {
			t.Errorf("seed %d: %d retries allowed and %d postponed, too few to test the budget", seed, allowed, postponed)
		}
	}
}

// Postponed retries get staggered waits, so that they do not all return at once.
func TestBudgetSpreadsWaits(t *testing.T) {
	t.Parallel()
	var budget retry.Budget
	countAllowed(&budget, start, 100)
	last := time.Duration(0)
	for i := range 500 {
		ok, wait := budget.AllowRetry(start)
		if ok || wait <= 0 || wait > 10*time.Second {
			t.Fatalf("retry %d: got %v, %v, want false and a wait of up to 10 s", i, ok, wait)
		}
		if wait < 10*time.Second && wait-last < 100*time.Millisecond {
			t.Fatalf("retry %d: got a wait of %v after %v, want them 100 ms apart", i, wait, last)
		}
		last = wait
	}
	if ok, _ := budget.AllowRetry(start.Add(10*time.Second + 250*time.Millisecond)); !ok {
		t.Error("postponed retries blocked a retry that was within the budget")
	}
}

func TestBudgetWaitIsLongEnough(t *testing.T) {
	t.Parallel()
	for _, used := range []time.Duration{0, 100 * time.Millisecond, 3 * time.Second, 9 * time.Second} {
		var budget retry.Budget
		countAllowed(&budget, start, 60)
		countAllowed(&budget, start.Add(used), 40)
		now := start.Add(9500 * time.Millisecond)
		ok, wait := budget.AllowRetry(now)
		if ok {
			t.Fatalf("budget exhausted at %v: a retry over budget was allowed", used)
		}
		if ok, _ := budget.AllowRetry(now.Add(wait)); !ok || wait > 750*time.Millisecond {
			t.Errorf("budget exhausted at %v: after waiting %v got %v, want true within 750 ms", used, wait, ok)
		}
	}
}

// First attempts leave the window too, which lowers the number of allowed retries.
func TestBudgetWaitAccountsForExpiringAttempts(t *testing.T) {
	t.Parallel()
	var budget retry.Budget
	budget.RecordFirstAttempts(start, 10_000)
	countAllowed(&budget, start, 1000)
	countAllowed(&budget, start.Add(5*time.Second), 1000)
	now := start.Add(9 * time.Second)
	ok, wait := budget.AllowRetry(now)
	if again, _ := budget.AllowRetry(now.Add(wait)); ok || !again || wait < 6*time.Second || wait > 6500*time.Millisecond {
		t.Errorf("got %v, and after %v got %v, want false, then true once the retries of second 5 expire", ok, wait, again)
	}
}

func TestBudgetSurvivesClockJumps(t *testing.T) {
	t.Parallel()
	for name, jump := range map[string]time.Duration{
		"an hour back": -time.Hour, "ten years back": -87_600 * time.Hour, "two seconds back": -2 * time.Second,
	} {
		var budget retry.Budget
		if got := countAllowed(&budget, start, 100); got != 100 {
			t.Fatal(got)
		}
		back := start.Add(jump)
		if got := countAllowed(&budget, back, 10); got != 0 {
			t.Errorf("%s: got %d more retries, want 0", name, got)
		}
		if got := countAllowed(&budget, back.Add(10*time.Second), 10); got != 0 {
			t.Errorf("%s: got %d more retries within 10 s of the jump, want 0", name, got)
		}
		if got := countAllowed(&budget, back.Add(10*time.Second+250*time.Millisecond), 150); got != 100 {
			t.Errorf("%s: got %d retries after 10 s, want 100", name, got)
		}
	}
	// Timestamps that arrive out of order do not speed up the window.
	var budget retry.Budget
	countAllowed(&budget, start, 100)
	for i := range 5000 {
		at := start.Add(time.Duration(i) * time.Millisecond)
		if ok, _ := budget.AllowRetry(at); ok {
			t.Fatalf("a retry was allowed after only %v", at.Sub(start))
		}
		budget.RecordFirstAttempts(at.Add(-500*time.Millisecond), 0)
	}
	var ahead retry.Budget
	countAllowed(&ahead, start, 100)
	if got := countAllowed(&ahead, start.Add(time.Duration(math.MaxInt64)), 150); got != 100 {
		t.Errorf("got %d retries after a jump of 292 years, want 100", got)
	}
}

func TestBudgetSharedByWorkers(t *testing.T) {
	t.Parallel()
	var budget retry.Budget
	var group sync.WaitGroup
	counts := make([]int, 8)
	for w := range counts {
		group.Go(func() {
			for range 100 {
				budget.RecordFirstAttempts(start, 1)
				if ok, _ := budget.AllowRetry(start); ok {
					counts[w]++
				}
			}
		})
	}
	group.Wait()
	sum := 0
	for _, n := range counts {
		sum += n
	}
	if sum += countAllowed(&budget, start, 500); sum != 160 {
		t.Errorf("%d retries, want a fifth of 800", sum)
	}
}
