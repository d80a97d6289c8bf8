//go:build unix

package postingtest

import "syscall"

const sigStop, sigContinue = syscall.SIGSTOP, syscall.SIGCONT
