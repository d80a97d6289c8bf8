package daybook

import (
	"context"
	"errors"
	"fmt"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore/privacy/erasure"
	"github.com/daybook-go/daybook/internal/ops/finding"
	"github.com/daybook-go/daybook/internal/versions"
	"github.com/daybook-go/daybook/internal/worker/handlertx"
)

// Forget erases the personal fields of a data subject, and records who asked and why. It cannot be undone.
// It waits for the workers, in whichever process they run. They also finish an erasure that was interrupted.
// Calling it again repeats an erasure that is outdated. See [erasure.Erasures.Forget].
//
// Values that remain, and places that could not be checked, are named in the status and logged as findings. With
// Config.Strict, the error then matches [ErrFinding], unless Config.Accept lists them.
func (a *App) Forget(ctx context.Context, subject, actor, reason string) (erasure.Status, error) {
	status, err := a.Erasures().Forget(ctx, erasure.Request{Subject: subject, Actor: actor, Reason: reason})
	if err != nil {
		return status, err
	}
	found := status.Findings()
	finding.Accept(found, a.cfg.Accept)
	a.logFindings(found)
	for _, f := range found {
		if a.cfg.Strict && !f.Accepted {
			err = errors.Join(err, fmt.Errorf("daybook: subject %q is forgotten, but %w: %s", subject, ErrFinding, f))
		}
	}
	return status, err
}

// Erasures starts, lists, exports and imports erasures. It uses the pool passed to [New].
func (a *App) Erasures() *erasure.Erasures { return erasure.New(a.pool, a.cfg.Schema) }

// finishErasures waits for the unfinished erasures. It returns "" if there were none.
func (a *App) finishErasures(ctx context.Context) (work string, _ error) {
	for status, err := range a.Erasures().All(ctx) {
		if err == nil && !status.Complete() {
			work = "an erasure is pending: see `daybook erasure list`"
			_, err = a.Erasures().Forget(ctx, status.Request)
		}
		if err != nil {
			return work, err
		}
	}
	return work, nil
}

// NotePersonalLoad is called by Load for an aggregate with personal fields. The loads of a command do not count, because
// a rebuild executes no commands.
func (lazyStore) NotePersonalLoad(ctx context.Context) {
	if _, inCommand := bus.CommandFrom(ctx); !inCommand {
		handlertx.NoteRead(ctx, versions.Aggregates)
	}
}

func (l lazyStore) Erasures(ctx context.Context) (uint64, error) {
	s, err := l.app.Open(ctx)
	if err != nil {
		return 0, err
	}
	return s.Erasures(ctx)
}
