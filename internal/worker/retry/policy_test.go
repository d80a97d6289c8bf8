package retry_test

import (
	"math"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook/internal/worker/retry"
)

func TestPolicyDefaults(t *testing.T) {
	t.Parallel()
	if got, want := (retry.Policy{}).WithDefaults(), (retry.Policy{Attempts: 5, Base: time.Second, Cap: time.Minute}); got != want {
		t.Errorf("the zero value is %+v, want %+v", got, want)
	}
	own := retry.Policy{Attempts: 2, Base: time.Minute, Cap: time.Hour}
	if got := own.WithDefaults(); got != own {
		t.Errorf("WithDefaults changed %+v to %+v", own, got)
	}
}

func TestPolicyMaxTotalDelay(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		policy retry.Policy
		want   time.Duration
	}{
		{retry.Policy{}, 15 * time.Second},
		{retry.Policy{Attempts: 1}, 0},
		{retry.Policy{Attempts: 2}, time.Second},
		{retry.Policy{Attempts: 7}, 63 * time.Second},
		{retry.Policy{Attempts: 8}, 123 * time.Second},
		{retry.Policy{Attempts: 10}, 243 * time.Second},
		{retry.Policy{Attempts: 3, Base: time.Minute}, 2 * time.Minute},
		{retry.Policy{Attempts: 4, Base: 3, Cap: 7}, 3 + 6 + 7},
	} {
		var got time.Duration
		for failed := 1; !c.policy.Exhausted(failed); failed++ {
			got += c.policy.Delay(failed, func() float64 { return 1 }) + 1 // a delay stays below its bound
		}
		if got != c.want {
			t.Errorf("%+v: got %v, want %v", c.policy, got, c.want)
		}
	}
}

// Delay stays within its bounds for any attempt count and any random value, even an invalid one.
func TestPolicyDelayBounds(t *testing.T) {
	t.Parallel()
	constant := func(r float64) func() float64 { return func() float64 { return r } }
	almost := math.Nextafter(1, 0)
	bounds := map[int]time.Duration{
		math.MinInt: 0, -1: 0, 0: 0, 1: time.Second, 2: 2 * time.Second, 3: 4 * time.Second, 4: 8 * time.Second, 6: 32 * time.Second,
		7: time.Minute, 8: time.Minute, 63: time.Minute, 64: time.Minute, 65: time.Minute, 1 << 40: time.Minute, math.MaxInt: time.Minute,
	}
	for failed, bound := range bounds {
		most := max(bound-1, 0)
		for r, want := range map[float64]time.Duration{0: 0, 0.5: bound / 2, almost: most, 1: most, 7: most, math.Inf(1): most, -1: 0, math.NaN(): 0} {
			if got := (retry.Policy{}).Delay(failed, constant(r)); got != want {
				t.Errorf("after %d failures with random value %v: got %v, want %v", failed, r, got, want)
			}
		}
	}
	huge := retry.Policy{Base: 1, Cap: math.MaxInt64}
	for failed := range 200 {
		if got := huge.Delay(failed, constant(almost)); got < 0 || failed > 0 && failed < 63 && got >= 1<<(failed-1) {
			t.Errorf("after %d failures: delay %v is out of bounds", failed, got)
		}
		if got := huge.Delay(failed, constant(almost)); failed > 63 && got < math.MaxInt64-2000 {
			t.Errorf("after %d failures: got %v, want nearly the maximum duration", failed, got)
		}
	}
	for _, wrong := range []retry.Policy{{Base: -1}, {Cap: -1}, {Base: math.MinInt64, Cap: math.MinInt64}} {
		if got := wrong.Delay(1<<30, nil); got != 0 {
			t.Errorf("%+v: got delay %v, want 0", wrong, got)
		}
	}
}

// Each sixteenth of the range gets 1,000 of 16,000 delays, within six standard deviations of 31.
func TestPolicyDelayIsUniform(t *testing.T) {
	t.Parallel()
	for seed := range uint64(4) {
		random := rand.New(rand.NewPCG(seed, 1)).Float64
		for failed := 1; failed <= 9; failed++ {
			bound := min(time.Second<<(failed-1), time.Minute)
			var parts [16]int
			for range 16_000 {
				parts[(retry.Policy{}).Delay(failed, random)*16/bound]++
			}
			for i, n := range parts {
				if n < 1000-190 || n > 1000+190 {
					t.Errorf("seed %d, after %d failures: bucket %d has %d delays, want about 1,000", seed, failed, i, n)
				}
			}
		}
	}
	if a, b := (retry.Policy{}).Delay(4, nil), (retry.Policy{}).Delay(4, nil); a == b {
		t.Errorf("the default random source gave the delay %v twice", a)
	}
}

func TestPolicyExhausted(t *testing.T) {
	t.Parallel()
	for failed, want := range map[int]bool{0: false, 4: false, 5: true, 6: true} {
		if got := (retry.Policy{}).Exhausted(failed); got != want {
			t.Errorf("Exhausted(%d) = %v", failed, got)
		}
	}
	if !(retry.Policy{Attempts: 1}).Exhausted(1) {
		t.Error("a policy of one attempt is not exhausted after one failure")
	}
}

func TestPolicyValidate(t *testing.T) {
	t.Parallel()
	for _, good := range []retry.Policy{{}, {Attempts: 1}, {Base: time.Minute}, {Base: 1, Cap: 1}, {Attempts: math.MaxInt}} {
		if err := good.Validate(); err != nil {
			t.Errorf("valid policy %+v was rejected: %v", good, err)
		}
	}
	for _, c := range []struct {
		policy retry.Policy
		want   []string
	}{
		{retry.Policy{Attempts: -2, Base: -time.Second, Cap: -time.Minute}, []string{
			"Policy.Attempts: -2: must be at least 1, or 0 for 5",
			"Policy.Base: -1s: must be above 0, or 0 for 1s",
			"Policy.Cap: -1m0s: must be above 0, or 0 for 1m0s",
		}},
		{retry.Policy{Base: 2 * time.Minute}, []string{"Policy.Cap: 1m0s is below Policy.Base, 2m0s: set Cap to at least Base, or Base to at most Cap"}},
		{retry.Policy{Cap: time.Millisecond}, []string{"Policy.Cap: 1ms is below Policy.Base, 1s: set Cap to at least Base, or Base to at most Cap"}},
	} {
		if err := c.policy.Validate(); err == nil || err.Error() != strings.Join(c.want, "\n") {
			t.Errorf("%+v: got %v, want %q", c.policy, err, c.want)
		}
	}
}
