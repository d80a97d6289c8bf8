package overview

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/daybook-go/daybook/internal/worker/registry"
	"github.com/daybook-go/daybook/projection/admin"
)

// stalls reports whether a rebuild with a scope needs attention. One that waits for its turn may follow a long one.
func stalls(p admin.PendingRebuild) bool {
	return p.Idle >= longLimit || p.Idle >= stallLimit && p.State != "waiting"
}

// checkRebuilds reports one of the pending rebuilds with a scope for each view: the first that stalls, or the oldest.
func (r *Reading) checkRebuilds() {
	for _, s := range r.projections {
		if len(s.Rebuilds) == 0 {
			continue
		}
		p := s.Rebuilds[max(slices.IndexFunc(s.Rebuilds, stalls), 0)]
		c := Consumer{Name: s.Name, Version: s.Version, Kind: registry.Projection}
		if s.Kind == "inline view" {
			c.Kind = registry.Inline
		}
		summary := fmt.Sprintf("%s has %s: %s", c.title(), count(len(s.Rebuilds), "pending rebuild"), p)
		if !stalls(p) {
			r.report(c.problem(p.Idle), Info, Rebuild, summary+".", "Follow it with "+c.command("show")+".")
			continue
		}
		var remedy string
		if p.Blocker != 0 {
			remedy = "That process has an open transaction. " + endTransaction(p.Blocker)
		} else if p.State == "no worker" {
			remedy = startWorkers
		}
		r.report(c.problem(p.Idle), Warning, Rebuild, fmt.Sprintf("%s, and has made no progress for %s.", summary, Span(p.Idle)),
			cmp.Or(remedy, "See the workers' logs, and look for lock waits in pg_stat_activity.")+
				" To abandon the rebuild, run "+suggest("daybook projection rebuild %s --cancel", s.Name)+".")
	}
}
