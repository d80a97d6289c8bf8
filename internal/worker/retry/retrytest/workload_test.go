package retrytest_test

import (
	"errors"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/worker/retry"
	"github.com/daybook-go/daybook/internal/worker/retry/retrytest"
)

func TestHandleIsDeterministic(t *testing.T) {
	t.Parallel()
	for seed := range uint64(5) {
		poison := 0
		for m := range 1000 {
			if retrytest.IsPoison(seed, m) {
				poison++
			}
			for attempt := 1; attempt <= 6; attempt++ {
				first, again := retrytest.Handle(seed, m, attempt), retrytest.Handle(seed, m, attempt)
				if (first == nil) != (again == nil) || first != nil && first.Error() != again.Error() {
					t.Fatalf("seed %d, message %d, attempt %d: %v, then %v", seed, m, attempt, first, again)
				}
				if errors.Is(first, retrytest.ErrPoison) != retrytest.IsPoison(seed, m) {
					t.Fatalf("seed %d, message %d, attempt %d: %v", seed, m, attempt, first)
				}
			}
		}
		if poison != 20 {
			t.Errorf("seed %d: got %d poison messages in 1,000, want 20", seed, poison)
		}
	}
}

// Each of 16 buckets should get 6,250 of 100,000 values, within six standard deviations of 77.
func TestRandomIsUniform(t *testing.T) {
	t.Parallel()
	for name, chance := range map[string]func(int) float64{
		"seed":    func(i int) float64 { return retrytest.Random(uint64(i), 3, 1) },
		"message": func(i int) float64 { return retrytest.Random(7, i, 1) },
		"attempt": func(i int) float64 { return retrytest.Random(7, 3, i) },
		"pairs":   func(i int) float64 { return math.Mod(retrytest.Random(7, i, 1)+retrytest.Random(7, i, 2), 1) },
		"seeds":   func(i int) float64 { return math.Mod(retrytest.Random(7, i, 1)+retrytest.Random(8, i, 1), 1) },
	} {
		var parts [16]int
		for i := range 100_000 {
			r := chance(i)
			if !(r >= 0 && r < 1) {
				t.Fatalf("%s: got %v, want a number in [0, 1)", name, r)
			}
			parts[int(r*16)]++
		}
		for i, n := range parts {
			if n < 6250-460 || n > 6250+460 {
				t.Errorf("%s: bucket %d has %d values, want about 6,250", name, i, n)
			}
		}
	}
}

func TestClassify(t *testing.T) {
	t.Parallel()
	if got := retrytest.Classify(errors.Join(retrytest.ErrPoison)); got != eventstore.Permanent {
		t.Errorf("Classify(ErrPoison) = %v, want permanent", got)
	}
	if got := retrytest.Classify(retrytest.ErrFlaky); got != eventstore.Transient {
		t.Errorf("Classify(ErrFlaky) = %v, want transient", got)
	}
}

// Check accepts the tally of a correct run, and names the defect of each incorrect one.
func TestCheckReportsDefects(t *testing.T) {
	t.Parallel()
	fill := func(limit int, delay func(failed int, random float64) time.Duration) *retrytest.Tally {
		tally := new(retrytest.Tally)
		for m := range 1000 {
			attempts, delivered := retrytest.Outcome(4, m, limit, false)
			var extra time.Duration
			for failed := 1; failed < attempts; failed++ {
				extra += delay(failed, retrytest.Random(5, m, failed))
			}
			if delivered {
				tally.Delivered(m, attempts, extra)
			} else {
				tally.Parked(m, attempts, extra)
			}
		}
		return tally
	}
	right := func(failed int, random float64) time.Duration {
		return retry.Policy{}.Delay(failed, func() float64 { return random })
	}
	fair := fill(5, right)
	if err := fair.Check(retry.Policy{}, false, 0); err != nil {
		t.Errorf("a correct run: %v", err)
	}
	fair.Parked(3, 1, 0)
	for _, wrong := range []struct {
		name, wantText string
		tally          *retrytest.Tally
		classified     bool
	}{
		{"nothing", "no message", new(retrytest.Tally), false},
		{"ended twice", "message 3 ended twice", fair, false},
		{"no jitter", "mean extra delay in seconds of messages that ended at attempt 2: 1.0000", fill(5, func(failed int, _ float64) time.Duration { return time.Second << (failed - 1) }), false},
		{"no pause", "mean extra delay in seconds of messages that ended at attempt 2: 0.0000", fill(5, func(int, float64) time.Duration { return 0 }), false},
		{"no growth", "ended at attempt 3", fill(5, func(_ int, random float64) time.Duration { return right(1, random) }), false},
		{"too long", "longest extra delay: 25s", fill(5, func(int, float64) time.Duration { return 25 * time.Second / 4 }), false},
		{"before it began", "before they began", fill(5, func(int, float64) time.Duration { return -time.Second }), false},
		{"one attempt", "succeeded at attempt 2: 0.0000", fill(1, right), false},
		{"100 attempts", "attempts per message", fill(100, right), false},
		{"not classified", "parked at the first attempt: 0.0000", fill(5, right), true},
		{"given up early", "a number of attempts other than 5", fill(4, right), false},
	} {
		if err := wrong.tally.Check(retry.Policy{}, wrong.classified, 0); err == nil || !strings.Contains(err.Error(), wrong.wantText) {
			t.Errorf("%s: %v, want %q", wrong.name, err, wrong.wantText)
		}
	}
}
