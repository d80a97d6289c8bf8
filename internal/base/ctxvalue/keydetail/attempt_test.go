package keydetail_test

import (
	"log/slog"
	"testing"

	"github.com/daybook-go/daybook/internal/base/ctxvalue/keydetail"
)

func TestResumedFunctionGetsPastItsEarlierWrites(t *testing.T) {
	t.Parallel()
	const earlier = 5000
	stored := map[string]int{}
	// attempt writes the values in one series, and returns the most keys that one of them has tried.
	attempt := func(values ...int) (most int) {
		a := keydetail.NewAttempt("import", slog.New(slog.DiscardHandler), func() string { return "job" })
		for _, value := range values {
			tries := 0
			try := func(key string) keydetail.Verdict {
				tries++
				switch held, found := stored[key]; {
				case !found:
					stored[key] = value
					return keydetail.Stored
				case held == value:
					return keydetail.Repeated
				}
				return keydetail.Different
			}
			if err := a.Write(t.Context(), keydetail.Write{Series: "ledger", Operation: "append", Try: try}); err != nil {
				t.Fatal(err)
			}
			most = max(most, tries)
		}
		return most
	}
	var values []int
	for value := range earlier {
		values = append(values, value)
	}
	attempt(values...)
	if tries := attempt(-1, -2); tries > 200 {
		t.Errorf("a new write tried %d keys, want at most 200", tries)
	}
	attempt(append([]int{-1, -2, -3}, values...)...)
	if len(stored) != earlier+3 {
		t.Errorf("got %d stored writes, want %d", len(stored), earlier+3)
	}
}
