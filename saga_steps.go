package daybook

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/evolution/shapecheck"
	"github.com/daybook-go/daybook/internal/flow"
)

// stepFindings reports sagas whose steps were added, removed, renamed or reordered while instances were unfinished.
func (a *App) stepFindings(ctx context.Context, pool *pgxpool.Pool) (found []Finding, _ error) {
	for _, d := range a.wiring.sagas {
		parts, _ := d.Parts() // validated with the wiring
		process, ok := parts.Machine.(interface{ StepNames() []string })
		if !ok {
			continue
		}
		var other []string
		err := shapecheck.LiveProgress(ctx, pool, a.cfg.Schema, d.Name(), d.Version(), func(data []byte) {
			var progress flow.Progress
			if json.Unmarshal(data, &progress) == nil && len(progress.Plan) > 0 && !slices.Equal(progress.Plan, process.StepNames()) {
				other = progress.Plan
			}
		})
		if err != nil {
			return found, err
		}
		if other != nil {
			found = append(found, Finding{
				Code: "saga-steps-changed", Subject: d.Name(), AfterRollback: true,
				Cause: fmt.Sprintf("unfinished instances of saga %q version %d began with the steps %q, but it now has %q",
					d.Name(), d.Version(), other, process.StepNames()),
				Remedy: "restore the steps of this version, and make the change under a higher Version",
			})
		}
	}
	return found, nil
}
