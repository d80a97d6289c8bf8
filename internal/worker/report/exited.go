package report

import (
	"errors"
	"os"
	"syscall"

	"github.com/daybook-go/daybook/internal/safetext"
)

// HasExited reports whether p ran on this host, which no longer has its process ID. Otherwise a killed process counts as
// alive until its report expires. Containers that share a host name can make the result wrong, so only development
// databases rely on it.
func (p Process) HasExited() bool {
	host, err := os.Hostname()
	if err != nil || safetext.Clean(host) != p.Host {
		return false
	}
	process, err := os.FindProcess(p.PID)
	if err != nil { // on Windows
		return true
	}
	defer process.Release()
	return errors.Is(process.Signal(syscall.Signal(0)), os.ErrProcessDone)
}
