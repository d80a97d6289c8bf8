package preflight

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/evolution/shape"
	"github.com/daybook-go/daybook/internal/evolution/shapecheck"
	"github.com/daybook-go/daybook/internal/projection/projector"
	"github.com/daybook-go/daybook/internal/saga/sagamanager"
	"github.com/daybook-go/daybook/projection"
)

// checkAllStored refuses code that would lose or misread stored data, however long the scan takes.
func checkAllStored(ctx context.Context, in input, out *outcome) (err error) {
	out.record, err = checkStored(ctx, in, shapeCheck{migrated: in.migrated})
	out.incompatible = errors.Is(err, shape.ErrIncompatible)
	return err
}

// checkStoredAtStart is checkAllStored within the budget of a start.
func checkStoredAtStart(ctx context.Context, in input, out *outcome) (err error) {
	out.record, err = checkStored(ctx, in, shapeCheck{budget: shapecheck.StartBudget()})
	return err
}

// checkSagaInstall refuses the sagas that cannot be installed.
func checkSagaInstall(ctx context.Context, in input, _ *outcome) error {
	return in.Program.InstallSagas(ctx, in.Pool, in.Schema, in.Accept, true)
}

// checkProjectionShapes refuses each projection that has changed without a new version.
func checkProjectionShapes(ctx context.Context, in input, out *outcome) error {
	if out.incompatible {
		return nil // until an event's rename is declared, its projections would wrongly seem to need a new version
	}
	var refused several
	if mismatches, ok := projector.Check(ctx, in.Pool, in.Program.Projections()...).(interface{ Unwrap() []error }); ok {
		for _, mismatch := range mismatches.Unwrap() {
			if errors.As(mismatch, new(*projection.ShapeError)) {
				refused = append(refused, mismatch)
			}
		}
	}
	return refused.orNil()
}

// checkInstalled reports the projections and sagas that Migrate has not installed. It applies to every role: a saga that
// starts from now would miss the events appended before its installation.
func checkInstalled(ctx context.Context, in input, _ *outcome) error {
	errs := []error{projector.Check(ctx, in.Pool, in.Program.Projections()...), in.Program.Tags(in.Pool, in.Schema).CheckInstalled(ctx), missingMirrors(ctx, in)}
	if len(in.Program.Sagas) == 0 {
		return errors.Join(errs...)
	}
	status, err := in.Store.Status(ctx)
	if err != nil {
		return err
	}
	for _, d := range in.Program.Sagas {
		if !slices.ContainsFunc(status.Consumers, func(c postgres.ConsumerStatus) bool { return c.Consumer == sagamanager.ReplyTopic(d.Name()) }) {
			errs = append(errs, fmt.Errorf("saga %q is not installed: call App.Migrate first", d.Name()))
		}
	}
	return errors.Join(errs...)
}
