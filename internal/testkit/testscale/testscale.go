// Package testscale scales long tests. Torture, crash and load tests state their full size in the code, and multiply it
// by a common factor at run time:
//
//	rounds := testscale.N(10_000)               // 1,000 by default
//	run := testscale.Duration(30 * time.Second) // 3 s by default
//
// All functions are safe for concurrent use.
package testscale

import (
	"flag"
	"fmt"
	"math"
	"os"
	"strconv"
	"time"
)

const (
	scaleVariable = "DAYBOOK_TEST_SCALE"
	defaultFactor = 0.1
	minDuration   = 100 * time.Millisecond
	fullVariable  = "FULL"
)

// Factor returns the value of DAYBOOK_TEST_SCALE. If that is unset, it returns 1 when FULL=1, and otherwise 0.1. It
// panics unless the value is a positive number, so that tests never run at an unintended size.
func Factor() float64 {
	text := os.Getenv(scaleVariable)
	if text == "" {
		if os.Getenv(fullVariable) == "1" {
			return 1
		}
		return defaultFactor
	}
	f, err := strconv.ParseFloat(text, 64)
	if err != nil || !(f > 0) || math.IsInf(f, 0) {
		panic(fmt.Sprintf("testscale: %s is %q; want a number above 0, e.g. 0.1, or 1 for full size", scaleVariable, text))
	}
	return f
}

// N scales a count, such as a number of rounds or writers. The result is at least 1, unless n is less than 1.
func N(n int) int {
	if n < 1 {
		return n
	}
	return max(1, int(math.Round(float64(n)*Factor())))
}

// Duration scales d. The result is at least 100 ms, or at least d if d is shorter.
func Duration(d time.Duration) time.Duration {
	return max(min(d, minDuration), time.Duration(float64(d)*Factor()))
}

// skipper is the part of testing.TB that Long uses. Programs import this package, so it does not import testing.
type skipper interface {
	Helper()
	Skip(args ...any)
}

// Long skips the test under -short, which `make test` sets. `make long` and a plain go test run it. Call Long in tests
// that take a second or more at any scale, such as crash tests and tests that wait for real timeouts. No other code may
// skip a test.
func Long(test skipper) {
	test.Helper()
	if flag.Lookup("test.short").Value.String() == "true" {
		test.Skip("long test: make long runs it")
	}
}
