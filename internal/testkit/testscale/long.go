package testscale

import "flag"

// skipper is the part of testing.TB that Long uses. Programs import this package, so it does not import testing.
type skipper interface {
	Helper()
	Skip(args ...any)
}

// Long marks a test that takes a second or more at any size, such as a crash suite or one
// that waits for real timeouts. `make torture` and a plain go test run it; under
// -short, which `make test` sets, it is skipped. No other code may skip a test.
func Long(test skipper) {
	test.Helper()
	if flag.Lookup("test.short").Value.String() == "true" {
		test.Skip("long test: make torture runs it")
	}
}
