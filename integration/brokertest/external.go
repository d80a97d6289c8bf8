//go:build unix

package brokertest

import (
	"os"
	"os/exec"
	"strconv"
	"sync"
	"syscall"
)

// watchdogScript kills the process group $1 when its standard input is closed, which happens when this process dies. If
// it reads a line first, it exits without killing.
const watchdogScript = `read -r line || kill -9 -- "-$1" 2>/dev/null`

// startExternal starts a program that does not watch its standard input, in its own process group. A watchdog shell
// kills the group if this process dies.
func startExternal(cmd *exec.Cmd, log string) (*process, error) {
	out, err := os.OpenFile(log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return nil, err
	}
	defer out.Close()
	cmd.Stdout, cmd.Stderr = out, out
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	group := cmd.Process.Pid
	killGroup := sync.OnceFunc(func() {
		_ = syscall.Kill(-group, syscall.SIGKILL) // fails if the group is already empty
		_ = cmd.Wait()
	})
	watchdog := exec.Command("/bin/sh", "-c", watchdogScript, "sh", strconv.Itoa(group))
	watchdog.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // Ctrl-C must not kill the watchdog first
	in, err := watchdog.StdinPipe()
	if err == nil {
		err = watchdog.Start()
	}
	if err != nil {
		killGroup()
		return nil, err
	}
	p := &process{log: log}
	p.kill = sync.OnceFunc(func() {
		killGroup()
		_, _ = in.Write([]byte("\n")) // fails if the watchdog has already exited
		_ = watchdog.Wait()
	})
	p.stop = func() error { p.kill(); return nil }
	return p, nil
}
