package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/google/uuid"
	"github.com/spf13/cobra"

	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/ops/browse"
	"github.com/daybook-go/daybook/internal/store/bulk"
)

// planKind adapts one kind of plan to the commands that list, show and wait for plans.
type planKind[P any] struct {
	group, cancel string // the command group, and its command that cancels a plan
	read          func(context.Context, uuid.UUID) (P, error)
	list          func(ctx context.Context, owner string, running bool) ([]P, error)
	ended         func(P) bool
	progress      func(P) string
	outcome       func(io.Writer, P) error // prints the failures of an ended plan and sets the exit code
	print         func(io.Writer, P, time.Time) error
	printList     func(io.Writer, []P, time.Time) error
}

// wait prints the progress of a plan until it has ended. With -o json, standard output gets only the final plan.
func (k planKind[P]) wait(ctx context.Context, s *settings, id uuid.UUID, plan P) error {
	progress := s.out
	if s.json {
		progress = s.errOut
	}
	plan, err := bulk.Watch[P]{
		Every: s.pollInterval, Ended: k.ended, Progress: k.progress,
		Read:   func(ctx context.Context) (P, error) { return k.read(ctx, id) },
		Report: func(p P) { printLine(progress, k.progress(p)) },
	}.Wait(ctx, plan)
	switch {
	case err == nil && s.json:
		return errors.Join(printJSON(s.out, plan), k.outcome(progress, plan))
	case err == nil:
		return k.outcome(s.out, plan)
	case ctx.Err() == nil:
		return fmt.Errorf("%w\nthe plan continues: %s", err, s.hint(safetext.Command("daybook "+k.group+" plans %s --wait", id)))
	}
	return &exitError{exitInterrupted, fmt.Errorf("no longer waiting: plan %s continues; see `%s`, or `%s`", id,
		safetext.Command("daybook "+k.group+" plans %s", id), safetext.Command("daybook "+k.group+" "+k.cancel+" %s", id))}
}

// plansCommand turns cmd into the command "plans [PLAN]". owners are the consumers or sagas that filter the list, and ids
// are the plans. connect opens the API that kind adapts.
func plansCommand[API, P any](s *settings, cmd *cobra.Command, owners, ids browse.NameKind,
	connect func(context.Context, func(API) error) error, kind func(API) planKind[P],
) *cobra.Command {
	owner := cmd.Flags().String(owners.Noun, "", "filter by "+owners.Noun)
	running := cmd.Flags().Bool("running", false, "list only running plans")
	var w waitFlags
	w.addWaitFlags(cmd, "the plan", false)
	s.addOutputFlag(cmd)
	cmd.Use = "plans [PLAN]"
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		ctx := cmd.Context()
		s.require(owners, *owner)
		if len(args) == 0 {
			if w.waits() {
				return errors.New("--wait needs a plan ID")
			}
			return connect(ctx, func(api API) error {
				plans, err := kind(api).list(ctx, *owner, *running)
				return printResult(s, plans, err, kind(api).printList)
			})
		}
		id, err := parseID("plan", args[0])
		if err != nil {
			return err
		}
		s.suggest(ids, id.String())
		return connect(ctx, func(api API) error {
			plan, err := kind(api).read(ctx, id)
			if err == nil && w.waits() {
				return kind(api).wait(ctx, s, id, plan)
			}
			return printResult(s, plan, err, kind(api).print)
		})
	}
	return cmd
}
