package testscale

import "flag"

// skipper is the part of testing.TB that Long uses. Programs import this package, so it does not import testing.
type skipper interface {
	Helper()
	Skip(args ...any)
}

// Long skips the test under -short, which `make test` sets. `make torture` and a plain go test run it. Call Long in
// tests that take a second or more at any scale, such as crash tests and tests that wait for real timeouts. No other
// code may skip a test.
func Long(test skipper) {
	test.Helper()
	if flag.Lookup("test.short").Value.String() == "true" {
		test.Skip("long test: make torture runs it")
	}
}
