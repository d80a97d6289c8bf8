//go:build !unix

package postingtest

import "syscall"

// This system cannot suspend a process, and refuses these signals.
const sigStop, sigContinue = syscall.Signal(-1), syscall.Signal(-1)
