package watch

import (
	"errors"

	"github.com/daybook-go/daybook/internal/base/outage"
	"github.com/daybook-go/daybook/projection/internal/standby"
)

// Snapshot describes the commits that a read has seen. It keeps a watcher from going back in time when its pool reaches
// several servers.
type Snapshot struct {
	server  string
	standby bool
	// All transactions below xmin had ended, and none from xmax on.
	xmin, xmax int64
}

// snapshotSQL selects the fields of the statement's own Snapshot.
const snapshotSQL = `
SELECT ` + standby.ServerSQL + `, pg_is_in_recovery(), pg_snapshot_xmin(s)::text::bigint, pg_snapshot_xmax(s)::text::bigint
  FROM pg_current_snapshot() s`

// covers reports whether s has every commit of earlier. A primary always has, unless those commits are lost for good.
func (s Snapshot) covers(earlier Snapshot) bool {
	return !s.standby || s.server == earlier.server || s.xmin >= earlier.xmax
}

var errBehind = outage.Mark(errors.New(
	"projection: watch: the standby is behind the server that this watcher read before: check its replay, or start a new watch"))
