package laws

import (
	"context"
	"flag"
	"fmt"
	"strconv"
	"testing"
	"time"

	"go.uber.org/goleak"
	"pgregory.net/rapid"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// children are the programs that the tests start as processes and kill, by their roles.
var children = map[string]func(context.Context, livetest.Worker) error{
	// Law 1.
	wholeRole: wholeChild,

	// Law 2.
	"tokens": tokenChild,

	// Law 3.
	"rebuilt views": viewsChild,

	// Law 4.
	"sagas": sagaChild,

	// Law 5.
	"erasure": erasureChild,

	// Law 6.
	"retries": retryChild,
}

func TestMain(m *testing.M) {
	livetest.RunChild(func(ctx context.Context, w livetest.Worker) error {
		run, ok := children[w.Role]
		if !ok {
			return fmt.Errorf("laws: no child has the role %q", w.Role)
		}
		return run(ctx, w)
	})
	goleak.VerifyTestMain(m)
}

// check runs a property on generated programs. programs is their number at full size; the gate runs one in a hundred.
// rapid takes its settings from flags, so a test that calls check must not be parallel.
func check(t *testing.T, programs int, property func(*rapid.T)) {
	t.Helper()
	checkExactly(t, testscale.N(programs), property)
}

// checkExactly is check for a number of programs that is already scaled.
func checkExactly(t *testing.T, checks int, property func(*rapid.T)) {
	t.Helper()
	if testing.Short() {
		checks *= 5 // rapid divides by five
	}
	setDefault(t, "rapid.checks", strconv.Itoa(checks))
	setDefault(t, "rapid.nofailfile", "true")
	setDefault(t, "rapid.shrinktime", "10s")
	if testscale.Factor() < 1 {
		setDefault(t, "rapid.seed", "1")
	}
	rapid.Check(t, property)
}

// viewIntervals returns the values of Store.ViewInterval. The gate keeps the default, because a test that polls by SQL waits
// out each interval, and law 2 needs further Apps for each value.
func viewIntervals() []time.Duration {
	if testing.Short() {
		return []time.Duration{0}
	}
	return []time.Duration{0, time.Second, 20 * time.Millisecond, time.Millisecond}
}

func drawViewInterval(t *rapid.T) time.Duration {
	intervals := viewIntervals()
	if len(intervals) == 1 { // a draw would change the rest of the gate's programs
		return intervals[0]
	}
	return rapid.SampledFrom(intervals).Draw(t, "view interval")
}

// setDefault sets a flag, unless the command line has.
func setDefault(t *testing.T, name, value string) {
	t.Helper()
	given := false
	flag.Visit(func(f *flag.Flag) { given = given || f.Name == name })
	if !given {
		livetest.Check(t, flag.Lookup(name).Value.Set(value))
	}
}
