package feed

import (
	"errors"

	"github.com/daybook-go/daybook/internal/base/outage"
)

// Snapshot describes the commits that a read has seen. It keeps a watcher from going back in time when its pool reaches
// several servers. A source that reads only the primary leaves it zero.
type Snapshot struct {
	Server  string
	Standby bool
	// All transactions below Xmin had ended, and none from Xmax on.
	Xmin, Xmax int64
}

// covers reports whether s has every commit of earlier. A primary always has, unless those commits are lost for good.
func (s Snapshot) covers(earlier Snapshot) bool {
	return !s.Standby || s.Server == earlier.Server || s.Xmin >= earlier.Xmax
}

var errBehind = outage.Mark(errors.New(
	"projection: watch: the standby is behind the server that this watcher read before: check its replay, or start a new watch"))
