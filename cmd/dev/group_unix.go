//go:build unix

package main

import (
	"os/exec"
	"syscall"
)

// useProcessGroup gives cmd its own process group, so that cancelling it also interrupts its children.
func useProcessGroup(cmd *exec.Cmd) {
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGINT) }
}

// killProcessGroup kills the processes that remain in the group of cmd.
func killProcessGroup(cmd *exec.Cmd) {
	if cmd.Process != nil {
		_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) // usually fails, because the group is already empty
	}
}
