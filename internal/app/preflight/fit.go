package preflight

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/base/finding"
	"github.com/daybook-go/daybook/internal/evolution/names"
	"github.com/daybook-go/daybook/internal/evolution/shape"
	"github.com/daybook-go/daybook/internal/evolution/shapecheck"
	"github.com/daybook-go/daybook/internal/ops/sagatools"
	"github.com/daybook-go/daybook/internal/store/development"
	"github.com/daybook-go/daybook/saga/admin"
)

// misfits lists why the data of a development database no longer fits the code, and offers the reset.
type misfits struct {
	mistakes
	reset string // the command line
}

func (m misfits) Error() string {
	return fmt.Sprintf("%s\nThis is a development database. To delete all its events and start afresh, run:\n  %s\n"+
		"If it has real data, run `daybook dev unmark --database URL` instead.", m.mistakes.Error(), m.reset)
}

func (misfits) Is(target error) bool { return target == shape.ErrIncompatible }

// OffersReset reports whether err lists why a development database no longer fits the code.
func OffersReset(err error) bool {
	_, listed := errors.AsType[misfits](err)
	return listed
}

// offerReset returns causes as [misfits], or nil if there are none.
func offerReset(ctx context.Context, in input, causes ...error) error {
	joined := errors.Join(causes...)
	if joined == nil {
		return nil
	}
	var database string
	if err := in.Pool.QueryRow(ctx, "SELECT current_database()").Scan(&database); err != nil {
		return errors.Join(joined, err)
	}
	// The reader's shell may select a deployed database of the same name.
	return misfits{mistakes{joined}, development.ResetCommand(database, in.Schema) + " --if-development"}
}

// checkFit returns [misfits] if the code cannot use the stored events, the unfinished sagas or the queued commands.
func checkFit(ctx context.Context, in input, out *outcome) error {
	record, shapesErr := checkStored(ctx, in, shapeCheck{development: true})
	if shapesErr != nil && !errors.Is(shapesErr, shape.ErrIncompatible) {
		return shapesErr
	}
	stranded, err := strandedSagas(ctx, in)
	if err != nil {
		return err
	}
	causes := []error{shapesErr}
	finding.Accept(stranded, in.Accept)
	for _, f := range stranded {
		if finding.Counts(f) {
			causes = append(causes, fmt.Errorf("%s: %s", f.Cause, f.Remedy))
		}
	}
	out.record = record
	return offerReset(ctx, in, causes...)
}

// strandedSagas returns the findings about unfinished instances that the code cannot advance.
func strandedSagas(ctx context.Context, in input) ([]Finding, error) {
	found, err := stepFindings(ctx, in)
	if err != nil {
		return nil, err
	}
	installed, err := sagatools.ListInstalled(ctx, in.Pool, admin.InSchema(in.Schema))
	if err != nil {
		return nil, err
	}
	for _, s := range installed {
		if s.Unfinished && in.isGone(names.Name{Kind: names.Saga, Name: s.Name}) {
			found = append(found, unregisteredFinding(s.Name))
		}
	}
	byName := in.Program.SagaVersions()
	for _, name := range slices.Sorted(maps.Keys(byName)) {
		var own []int
		for _, d := range byName[name] {
			own = append(own, d.Version())
		}
		missing, err := shapecheck.OtherSagaVersions(ctx, in.Pool, in.Schema, name, own)
		if err != nil {
			return nil, err
		}
		for _, version := range missing {
			found = append(found, missingVersionFinding(name, version))
		}
	}
	return found, nil
}

// outsideDevelopment removes from found the findings that only warn of harm to other releases or services, if the database
// is for development. They would otherwise outlast the edit until the next reset.
func outsideDevelopment(ctx context.Context, pool *pgxpool.Pool, found []Finding, harmless func(Finding) bool) ([]Finding, error) {
	if !slices.ContainsFunc(found, harmless) {
		return found, nil
	}
	marked, err := development.IsMarked(ctx, pool)
	if err != nil || !marked {
		return found, err
	}
	return slices.DeleteFunc(found, harmless), nil
}
