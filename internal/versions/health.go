package versions

import (
	"fmt"
	"strings"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/safetext"
	"github.com/daybook-go/daybook/internal/worker/parking"
)

// Rebuilding is the health state of a projection whose build is under way.
const Rebuilding = "rebuilding"

// Blocked returns why b needs an operator, or "".
func (b Build) Blocked() string {
	if b.State != "running" {
		return strings.TrimSuffix(b.State+": "+b.Reason, ": ")
	}
	return b.Problem
}

// Automatic reports whether b needs no further command to serve readers.
func (b Build) Automatic() bool { return b.Role == Active || b.Intent == Auto || b.Intent == Requested }

// Unfinished returns the build of a version, or its shadow, and reports whether that build has yet to catch up or
// become active.
func Unfinished(builds []Build, version int) (Build, bool) {
	if shadow, found := Find(builds, -version); found {
		return shadow, true
	}
	own, found := Find(builds, version)
	active, _ := ActiveOf(builds)
	switch {
	case !found || own.Overwritten:
		return own, false
	case own.Role == Active:
		return own, !own.Complete
	case own.Intent == Requested || own.Version > active.Version:
		return own, own.Intent != Rejected
	}
	return own, own.Intent == Auto && !active.Live && active.State != "paused" // deployed again, in place of its successor
}

// MayReturn reports whether b will replace a higher active version, unless a worker takes the leases of that version
// again. It checks the leases because a stopping process releases them at once, whereas its heartbeat has to expire.
func MayReturn(builds []Build, b Build) bool {
	active, _ := ActiveOf(builds)
	return b.Intent == Auto && !b.Overwritten && b.Version < active.Version &&
		!active.IsInline() && active.State == "running" && len(active.Owners) == 0
}

// Health reports the rebuild state of a projection for a program with the given version. Component is left empty.
//
// The projection is unready only while reads fail and will recover without help. A state that needs an operator or a
// worker is reported as degraded instead, because it affects all replicas alike.
func Health(builds []Build, version int) eventstore.Health {
	own, known := Find(builds, version)
	_, readable := Serving(builds, version)
	readable = readable || !known || !own.IsView() && len(own.Tables) == 0 // reads of undeclared tables are never refused
	b, unfinished := Unfinished(builds, version)

	h := eventstore.Health{Ready: true, State: parking.Degraded}
	switch {
	case (unfinished || b.Role == Active && b.IsInline()) && b.Blocked() != "":
		h.Reason = "the build is blocked: " + b.Blocked()
	case !unfinished && readable:
		h.State = "running"
	case !readable && !(unfinished && b.Automatic()):
		h.Reason = fmt.Sprintf("reads fail because this version is not active: run `%s`, or deploy the active version",
			safetext.Command("daybook projection switch %s %d", own.Name, version))
	case !b.Live:
		h.Reason = "the build has no worker: start a process that runs this version"
	case !readable:
		h.Ready, h.State, h.Reason = false, Rebuilding, "reads fail until the build has caught up: see `"+safetext.Command("daybook projection show %s", own.Name)+"`"
	default:
		h.State, h.Reason = Rebuilding, "see `"+safetext.Command("daybook projection show %s", own.Name)+"`"
	}
	return h
}
