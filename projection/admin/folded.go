package admin

import (
	"context"
	"slices"

	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/worker/report"
)

// addFolded adds to the statuses of running builds what their workers have folded in memory. A worker may hold its rows
// for a minute, but reports each second. If the reports cannot be read, the statuses keep the checkpoints.
func (p *Projections) addFolded(ctx context.Context, builds []versions.Build, all []Status) {
	if !slices.ContainsFunc(all, func(s Status) bool { return s.State == versions.Rebuilding && len(s.Owners) > 0 }) {
		return
	}
	processes, _ := report.Read(ctx, p.pool, p.schema)
	for i, b := range builds {
		s := &all[i]
		if s.State != versions.Rebuilding {
			continue
		}
		slowest := report.FoldedBy(processes, b.Name, b.Version, b.Segments)
		if through := min(slowest.Through, s.Head-1); through > s.Applied { // only a commit reaches the head
			s.Folded = through
			s.estimate(slowest.Rate)
		}
	}
}
