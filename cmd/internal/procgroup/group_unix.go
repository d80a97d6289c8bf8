//go:build unix

package procgroup

import (
	"os/exec"
	"syscall"
)

// Use gives cmd its own process group, so that cancelling it also interrupts its children.
func Use(cmd *exec.Cmd) {
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGINT) }
}

// Kill kills the processes that remain in the group of cmd.
func Kill(cmd *exec.Cmd) {
	if cmd.Process != nil {
		_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) // usually fails, because the group is already empty
	}
}
