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

// Forget erases the personal fields of a data subject, and records the actor and the reason. It cannot be undone.
//
// Forget waits until the workers have completed the erasure, in whichever process they run. The workers also finish an
// erasure that was interrupted. Calling Forget again repeats an outdated erasure; see [erasure.Erasures.Forget].
//
// The status lists any values that remain and any places that could not be checked. Both are also logged as findings.
// With Config.Strict, they cause an error that matches [ErrFinding], unless Config.Accept lists them.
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

// Erasures returns the API that starts, lists, exports and imports erasures. It uses the pool passed to [New].
func (a *App) Erasures() *erasure.Erasures { return erasure.New(a.pool, a.cfg.Schema) }

// finishErasures waits for unfinished erasures, and describes them as pending work. It returns "" if there were none.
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

// NotePersonalLoad records that a projection's handler loaded an aggregate with personal fields, so that an erasure
// rebuilds the projection. Repository.Load calls it. Loads inside a command are ignored, because a rebuild executes no
// commands.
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
