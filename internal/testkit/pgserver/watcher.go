package pgserver

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"
)

const (
	dirPrefix = "daybook-pg-"
	ownerFile = "owner.lock" // locked while the process that owns the directory is alive
)

// watcher is a shell process that cleans up if this process dies, even by SIGKILL. It reads from a pipe that only this
// process holds open. When the pipe closes, it stops the server and removes its directory.
type watcher struct {
	cmd  *exec.Cmd
	pipe io.WriteCloser
}

// watcherScript reads one process ID per line, and stops the last one when its input ends. $1 is the server's
// directory.
const watcherScript = `
trap '' HUP INT TERM QUIT
pid=0
while read -r line; do pid=$line; done
[ "$pid" = closed ] && exit 0
file="$1/data/postmaster.pid"
if [ "$pid" = 0 ] && [ -f "$file" ]; then read -r pid < "$file"; fi
if [ "$pid" -gt 1 ]; then
	kill -QUIT "$pid"
	n=0
	while [ $n -lt 100 ] && [ -f "$file" ] && kill -0 "$pid"; do sleep 0.1; n=$((n + 1)); done
	[ -f "$file" ] && kill -KILL "$pid"
fi
n=0
while [ $n -lt 50 ] && ! rm -rf "$1"; do sleep 0.1; n=$((n + 1)); done
`

func startWatcher(script string, args ...string) (*watcher, error) {
	return startWatcherIn("/bin/sh", script, args...)
}

// startWatcherIn returns a nil watcher, which does nothing, when the shell is missing, as on Windows. A normal exit and
// Ctrl-C still clean up; only a killed process leaves its server behind.
func startWatcherIn(shell, script string, args ...string) (*watcher, error) {
	if _, err := exec.LookPath(shell); err != nil {
		return nil, nil
	}
	cmd := exec.Command(shell, append([]string{"-c", script, "daybook-pg-watcher"}, args...)...)
	detach(cmd)
	cmd.Dir = "/"
	pipe, err := cmd.StdinPipe()
	if err != nil {
		return nil, err
	}
	if err := cmd.Start(); err != nil {
		return nil, fmt.Errorf("start the watcher: %w", err)
	}
	return &watcher{cmd: cmd, pipe: pipe}, nil
}

// watch sends the watcher the ID of the process to stop. Errors are ignored: if the watcher has died, the next start
// cleans up instead.
func (w *watcher) watch(pid int) {
	if w != nil {
		_, _ = fmt.Fprintln(w.pipe, pid)
	}
}

// dismiss makes the watcher exit without cleaning up. Call it after removing the server.
func (w *watcher) dismiss() error {
	if w == nil {
		return nil
	}
	_, _ = fmt.Fprintln(w.pipe, "closed")
	if err := w.pipe.Close(); err != nil {
		return err
	}
	// The cleanup is already done, so the exit status is irrelevant.
	_ = w.cmd.Wait()
	return nil
}

// sweep removes the servers whose owner and watcher have both died. It ignores errors, because the next start tries
// again.
func sweep(base string, as account, now time.Time) {
	dirs, _ := filepath.Glob(filepath.Join(base, dirPrefix+"*"))
	for _, dir := range dirs {
		info, err := os.Lstat(dir)
		// The owner of a new directory may not have locked it yet.
		if err != nil || !info.IsDir() || ownerOf(info) != as.uid || now.Sub(info.ModTime()) < time.Minute {
			continue
		}
		sweepOne(dir)
	}
}

func sweepOne(dir string) {
	f, err := os.OpenFile(filepath.Join(dir, ownerFile), os.O_RDWR, 0)
	switch {
	case err == nil:
		defer f.Close()
		if !tryLock(f) {
			return // the owner is alive
		}
	case !os.IsNotExist(err):
		return
	}
	if pid := runningPID(filepath.Join(dir, "data")); pid != 0 {
		if stopImmediate(pid) != nil {
			return
		}
		waitForExit(pid, 10*time.Second)
	}
	_ = removeAll(dir)
}

// runningPID returns the process ID of the server that runs on a data directory, or 0 if there is none.
func runningPID(data string) int {
	text, _ := os.ReadFile(filepath.Join(data, "postmaster.pid")) // an unreadable file names no process
	first, _, _ := strings.Cut(string(text), "\n")
	if pid, _ := strconv.Atoi(strings.TrimSpace(first)); pid > 1 && alive(pid) && servesDataDir(pid, data) {
		return pid
	}
	return 0
}
