package preflight

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/daybook-go/daybook/internal/app/wiring"
	"github.com/daybook-go/daybook/internal/projection/viewcheck"
	"github.com/daybook-go/daybook/internal/worker/crash"
	"github.com/daybook-go/daybook/internal/worker/registry"
	"github.com/daybook-go/daybook/internal/worker/report"
	"github.com/daybook-go/daybook/projection"
)

// checkDeclaredKeys refuses the keys that merge different registered aggregates.
func checkDeclaredKeys(_ context.Context, in input, _ *outcome) error {
	return in.Program.CheckKeys(in.Program.DeclaredSources())
}

// checkStoredKeys is checkDeclaredKeys with the categories that only the stored events reveal. A
// release that has started before may return, and its views hold such events.
func checkStoredKeys(ctx context.Context, in input, _ *outcome) error {
	sources := in.Program.DeclaredSources()
	if err := sources.Read(ctx, in.Pool, in.Schema); err != nil {
		return fmt.Errorf("check the keys of projections and sagas: %w", err)
	}
	merged := in.Program.CheckKeys(sources)
	if merged == nil {
		return nil
	}
	if started, err := in.findingStore(in.Pool).HasStarted(ctx); err != nil || started {
		return err
	}
	return merged
}

// auditViews compares a few rows of each view and window with a replay.
func auditViews(ctx context.Context, in input) ([]Finding, error) {
	subjects, err := wiring.InspectAll(auditable(in.Program))
	if err != nil {
		return nil, err
	}
	if in.workers != nil && len(subjects) > 0 { // every start runs the audit, and with it the folds
		notes := crash.Notes{Pool: in.workers, Ref: registry.Ref{Store: in.Schema, Name: "view audit"}, Log: in.Logger}
		end, ok := notes.BeginOptional(ctx, crash.IDOf([]byte(report.BuildID())))
		if !ok {
			return nil, errors.New("skipped the audit of views: two audits by this build are still running, or their processes died")
		}
		defer end()
	}
	return in.viewAudits.Run(ctx, viewcheck.Log{Pool: in.Pool, SafeHead: in.Store.SafeHead}, subjects)
}

// auditable returns the projections that receive the events of the log unchanged, so that a replay gives their rows.
func auditable(program *wiring.Program) []projection.Definition {
	return slices.DeleteFunc(program.Projections(), func(p projection.Definition) bool { return !program.ConsumesWholeLog(p) })
}

// followViews rebuilds the views whose rows are wrong, unless that is accepted. It reports whether they need another audit.
func followViews(ctx context.Context, in input, views []viewcheck.Subject) bool {
	if in.viewAudits.Rebuilt(ctx, in.Pool, views) {
		return true
	}
	if in.workers == nil || !in.RunsProjections {
		return false
	}
	due, err := in.viewAudits.Correct(ctx, in.Pool, in.Logger, slices.DeleteFunc(slices.Clone(views), func(s viewcheck.Subject) bool {
		return s.NewSample == nil || in.accepts(viewcheck.Differs, s)
	}))
	if err != nil && ctx.Err() == nil {
		in.Logger.Warn("daybook: cannot rebuild a view whose rows differ from a replay", "error", ExplainDenied(err).Error())
	}
	return due
}
