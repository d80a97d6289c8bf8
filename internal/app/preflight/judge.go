package preflight

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/daybook-go/daybook/internal/base/finding"
	"github.com/daybook-go/daybook/internal/ops/findingstore"
)

// judgement is the result of the start-up checks that report findings.
type judgement struct {
	// found has all findings, by the list that stores them.
	found map[findingstore.Kind][]Finding
	// refusals are the reasons to stop. tolerated are the other findings that are not accepted.
	refusals  []error
	tolerated []Finding
}

// checkFindings runs the start-up checks that report findings, and adds their reasons to stop to the earlier ones. If
// there are none, it logs and stores the findings.
func (c *Checker) checkFindings(ctx context.Context, in input, now occasion, earlier []error) error {
	j, err := c.judge(ctx, in, now)
	if err := ListMistakes(slices.Concat(earlier, j.refusals, []error{err})...); err != nil {
		return err
	}
	c.incident.Store(hasIncident(j.tolerated))
	for kind, found := range j.found {
		c.log.once(found)
		if err := storeFindings(ctx, in, kind, found); err != nil {
			return err
		}
	}
	return nil
}

// judge runs the start-up checks that report findings. It writes nothing. No finding stops a release that has started on
// this store before, so that neither a rollback nor an incident blocks a restart.
func (c *Checker) judge(ctx context.Context, in input, now occasion) (judgement, error) {
	j := judgement{found: map[findingstore.Kind][]Finding{}}
	store := in.findingStore(in.Pool)
	hasStarted := sync.OnceValues(func() (bool, error) { return store.HasStarted(ctx) })
	for _, row := range c.stopping(now, firstStart) {
		found, failure := row.find(ctx, in)
		if ctx.Err() != nil {
			return j, ctx.Err()
		}
		if failure != nil && now != beforeUpgrade {
			in.Logger.Warn("daybook: a start-up check cannot run", "check", row.name, "error", ExplainDenied(failure).Error())
			found = append(found, failedFinding(row))
		}
		finding.Accept(found, in.Accept)
		j.found[row.list] = append(j.found[row.list], found...)
		for _, f := range found {
			passes := !finding.Stops(f)
			var err error
			if !passes {
				passes, err = hasStarted()
			}
			if !passes && err == nil && f.AfterRollback {
				passes, err = store.IsRollback(ctx, f)
			}
			switch {
			case err != nil:
				return j, err
			case !passes && f.Code == checkFailed:
				j.refusals = append(j.refusals, fmt.Errorf("%w (%w)", refusal(f), failure))
			case !passes:
				j.refusals = append(j.refusals, refusal(f))
			case !f.Accepted:
				j.tolerated = append(j.tolerated, f)
			}
		}
	}
	return j, nil
}

// uncheckedFindings repeats the refusing checks of a start that went on without them, and reports those that still do not pass.
func uncheckedFindings(ctx context.Context, in input) (found []Finding, _ error) {
	rows := in.unchecked.Load()
	if rows == nil {
		return nil, nil
	}
	for _, row := range *rows {
		if err := row.refuse(ctx, in, new(outcome)); err != nil {
			in.Logger.Warn("daybook: a start-up check cannot run", "check", row.name, "error", ExplainDenied(err).Error())
			found = append(found, failedFinding(row))
		}
	}
	if len(found) == 0 {
		in.unchecked.Store(nil)
	}
	return found, nil
}

const checkFailed = "check-failed"

// failedFinding reports a check that has returned an error. It leaves the error out, which may quote a stored value.
func failedFinding(row check) Finding {
	return Finding{
		Code: checkFailed, Subject: strings.ReplaceAll(row.name, " ", "-"), Incident: true,
		Cause:  fmt.Sprintf("the start-up check %q cannot run, so a fault may go unnoticed", row.name),
		Remedy: "correct the cause of its error, which is in the log",
	}
}
