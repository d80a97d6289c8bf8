//go:build darwin || dragonfly || freebsd || linux || netbsd || openbsd

package pgserver

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/user"
	"strconv"
	"syscall"
)

// serverAccount returns the account that runs servers, which is normally the caller's. PostgreSQL refuses to run as
// root, so root uses "postgres" or else "nobody".
func serverAccount() (account, error) {
	if os.Geteuid() != 0 {
		return account{uid: os.Geteuid(), gid: os.Getegid()}, nil
	}
	for _, name := range []string{"postgres", "nobody"} {
		u, err := user.Lookup(name)
		if err != nil {
			continue
		}
		uid, err1 := strconv.ParseInt(u.Uid, 10, 64) // the ID can be -2
		gid, err2 := strconv.ParseInt(u.Gid, 10, 64)
		if err1 != nil || err2 != nil || uid == 0 {
			continue
		}
		return account{uid: int(uint32(uid)), gid: int(uint32(gid)), switchUser: true}, nil
	}
	return account{}, unavailable("PostgreSQL cannot run as root, and no unprivileged user was found; create a user named postgres")
}

// detach runs the command in a new session, so that Ctrl-C in a terminal does not reach it.
func detach(cmd *exec.Cmd) {
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
}

func (a account) detach(cmd *exec.Cmd) {
	detach(cmd)
	if a.switchUser {
		cmd.SysProcAttr.Credential = &syscall.Credential{Uid: uint32(a.uid), Gid: uint32(a.gid)}
	}
}

// tryReap reaps a child process if it has exited, and describes its exit status. It does not block, so a running server
// needs no goroutine, which would trigger the leak detectors of tests.
func tryReap(pid int) (bool, string) {
	for {
		var ws syscall.WaitStatus
		got, err := syscall.Wait4(pid, &ws, syscall.WNOHANG, nil)
		switch {
		case errors.Is(err, syscall.EINTR):
		case err != nil:
			return true, "already reaped"
		case got == 0:
			return false, ""
		case ws.Signaled():
			return true, "signal " + ws.Signal().String()
		default:
			return true, fmt.Sprintf("exit code %d", ws.ExitStatus())
		}
	}
}

// alive reports whether a process is running. It need not be a child of this one.
func alive(pid int) bool {
	if err := syscall.Kill(pid, 0); err != nil && !errors.Is(err, syscall.EPERM) {
		return false
	}
	// Signal 0 also succeeds for a zombie.
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return !hasProcFS()
	}
	rest := stat[bytes.LastIndexByte(stat, ')')+1:]
	return !bytes.HasPrefix(rest, []byte(" Z"))
}

func hasProcFS() bool {
	_, err := os.Stat("/proc/self/stat")
	return err == nil
}

// servesDataDir reports whether a process is the postgres of a data directory. The ID in a stale PID file may have been
// reused.
func servesDataDir(pid int, data string) bool {
	line, err := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid))
	if err != nil {
		line, err = exec.Command("ps", "-o", "args=", "-p", strconv.Itoa(pid)).Output()
	}
	return err == nil && bytes.Contains(line, []byte(data))
}

// PostgreSQL treats SIGQUIT as an immediate shutdown, and SIGINT as a fast shutdown.
func stopImmediate(pid int) error { return syscall.Kill(pid, syscall.SIGQUIT) }
func stopFast(pid int) error      { return syscall.Kill(pid, syscall.SIGINT) }
func kill(pid int) error          { return syscall.Kill(pid, syscall.SIGKILL) }

// tryLock takes an exclusive lock on f without blocking. Closing the file or exiting releases it.
func tryLock(f *os.File) bool {
	return syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB) == nil
}

func ownerOf(info os.FileInfo) int {
	if st, ok := info.Sys().(*syscall.Stat_t); ok {
		return int(st.Uid)
	}
	return -1
}
