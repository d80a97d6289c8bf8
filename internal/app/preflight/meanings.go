package preflight

import (
	"context"
	"slices"

	"github.com/daybook-go/daybook/internal/evolution/shapecheck"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/saga"
)

// checkMeanings refuses each place at which a saga of an earlier release relies on a default that has changed its meaning.
func checkMeanings(ctx context.Context, in input, _ *outcome) error {
	all := in.Program.SagaParts()
	if !slices.ContainsFunc(all, func(p flow.Parts) bool { return len(p.Questions) > 0 }) {
		return nil
	}
	upgraded, err := shapecheck.UpgradedSagas(ctx, in.Pool, in.Schema)
	if err != nil {
		return err
	}
	var open several
	for n, d := range in.Program.Sagas {
		if !slices.Contains(upgraded, d.Name()) {
			continue
		}
		replaced := slices.ContainsFunc(in.Program.Sagas, func(o saga.Definition) bool { return o.Name() == d.Name() && o.Version() > d.Version() })
		for _, q := range all[n].Questions {
			applies := !q.OfStart || !replaced
			if applies && q.IfDropped {
				if applies, err = shapecheck.DroppedStarts(ctx, in.Pool, in.Schema, d.Name()); err != nil {
					return err
				}
			}
			if applies {
				open = append(open, &saga.DefinitionError{Saga: d.Name(), Version: d.Version(), Reason: "before release 1.0, " + q.Case, Remedy: q.Remedy})
			}
		}
	}
	return open.orNil()
}
