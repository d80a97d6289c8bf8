package versions

// Allowed returns the operator commands that would change b. builds are all builds of b's projection.
func Allowed(builds []Build, b Build) (operations []string) {
	active, found := ActiveOf(builds)
	if !found || b.Overwritten {
		return nil
	}
	allow := func(operation string, applies bool) {
		if applies {
			operations = append(operations, operation)
		}
	}
	next, pending := Pending(builds)
	isNext := pending && next.Version == b.Version
	isPrevious := predecessor(builds, active).Version == b.Version
	selectable := b.Role != Active && !b.IsShadow() && b.Intent != Requested
	allow("pause", b.State == "running" && b.canPause() && (!b.IsShadow() || b.IsInline())) // other shadows pause with their version
	allow("resume", b.Blocked() != "" && !b.needsSwitch())
	allow("rebuild", b.Role == Active && !pending && b.hasStorage() && (b.IsView() || !b.IsInline()))
	allow("verify", b.Role == Active && b.IsView() && !b.HasCheck && (b.Complete || !b.IsInline()))
	allow("switch", selectable && !isPrevious)
	allow("rollback", selectable && isPrevious)
	allow("cancel", isNext && (b.IsShadow() || b.Role == Retired || !active.Overwritten))
	return operations
}

func (b Build) canPause() bool { return !b.IsInline() || b.Role == Building && b.IsView() }

// needsSwitch reports whether b was paused by a cancellation or replacement, which only a switch reverses.
func (b Build) needsSwitch() bool {
	return b.State == "paused" && b.Reason != pausedByOperator && (b.Intent == Rejected || b.Role == Retired && !b.IsView() && len(b.Tables) == 0)
}
