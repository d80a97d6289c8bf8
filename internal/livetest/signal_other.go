//go:build !unix

package livetest

import "os"

// Processes cannot be suspended here, so Spawn skips the test.
var sigStop, sigContinue os.Signal
