//go:build !unix

package livetest

import "os"

// Processes cannot be suspended here, so Spawn fails the test.
var sigStop, sigContinue os.Signal
