//go:build unix

package livetest

import (
	"os"
	"syscall"
)

var sigStop, sigContinue os.Signal = syscall.SIGSTOP, syscall.SIGCONT
