package daybook

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/evolution/edits"
	"github.com/daybook-go/daybook/internal/evolution/names"
	"github.com/daybook-go/daybook/internal/evolution/shapecheck"
	"github.com/daybook-go/daybook/internal/ops/finding"
	"github.com/daybook-go/daybook/internal/pg/development"
	"github.com/daybook-go/daybook/saga/admin"
)

// misfits lists why the data of a development database no longer fits the code, and offers the reset.
type misfits struct {
	mistakes
	reset string // the command line
}

func (m misfits) Error() string {
	return fmt.Sprintf("%s\nThis is a development database. To delete all its events and start afresh, run:\n  %s", m.mistakes.Error(), m.reset)
}

func (misfits) Is(target error) bool { return target == ErrIncompatibleChange }

// offerReset returns causes as [misfits], or nil if there are none.
func (a *App) offerReset(ctx context.Context, pool *pgxpool.Pool, causes ...error) error {
	joined := errors.Join(causes...)
	if joined == nil {
		return nil
	}
	var database string
	if err := pool.QueryRow(ctx, "SELECT current_database()").Scan(&database); err != nil {
		return errors.Join(joined, err)
	}
	return misfits{mistakes{joined}, development.ResetCommand(database, a.cfg.Schema)}
}

// checkFit returns [misfits] if the code cannot use the stored events, the unfinished sagas or the queued commands.
// Otherwise the returned function records the App's names and shapes.
func (a *App) checkFit(ctx context.Context, pool *pgxpool.Pool, edit *edits.Edit) (record func() error, _ error) {
	record, shapesErr := a.checkStored(ctx, pool, shapeCheck{development: true})
	if shapesErr != nil && !errors.Is(shapesErr, ErrIncompatibleChange) {
		return nil, shapesErr
	}
	stranded, err := a.strandedSagas(ctx, pool, edit)
	if err != nil {
		return nil, err
	}
	causes := []error{shapesErr}
	finding.Accept(stranded, a.cfg.Accept)
	for _, f := range stranded {
		if !f.Accepted {
			causes = append(causes, fmt.Errorf("%s: %s", f.Cause, f.Remedy))
		}
	}
	return record, a.offerReset(ctx, pool, causes...)
}

// strandedSagas returns the findings about unfinished instances that the code cannot advance.
func (a *App) strandedSagas(ctx context.Context, pool *pgxpool.Pool, edit *edits.Edit) ([]Finding, error) {
	found, err := a.stepFindings(ctx, pool)
	if err != nil {
		return nil, err
	}
	installed, err := admin.ListInstalled(ctx, pool, admin.InSchema(a.cfg.Schema))
	if err != nil {
		return nil, err
	}
	for _, s := range installed {
		if s.Unfinished && edit.IsGone(names.Name{Kind: names.Saga, Name: s.Name}) {
			found = append(found, unregisteredFinding(s.Name))
		}
	}
	byName := a.wiring.SagaVersions()
	for _, name := range slices.Sorted(maps.Keys(byName)) {
		var own []int
		for _, d := range byName[name] {
			own = append(own, d.Version())
		}
		missing, err := shapecheck.OtherSagaVersions(ctx, pool, a.cfg.Schema, name, own)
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
