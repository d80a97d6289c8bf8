package testscale

import "testing"

// Long marks a test that takes seconds at any size, such as a crash suite or one
// that waits for real timeouts. `make torture` and a plain go test run it; under
// -short, which `make test` sets, it is skipped. No other code may skip a test.
func Long(test testing.TB) {
	test.Helper()
	if testing.Short() {
		test.Skip("long test: make torture runs it")
	}
}
