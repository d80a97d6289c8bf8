package main

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/ops/overview"
	"github.com/daybook-go/daybook/internal/ops/sagatools"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/saga/admin"
)

func (s *settings) printExplanation(out io.Writer, e admin.Explanation, _ time.Time) error {
	printLine(out, sanitize(e.Sentence, maxTextLength))
	if e.Reason == admin.ReasonRetrying && !e.Since.IsZero() {
		printf(out, "Failing since %s.\n", formatTime(e.Since, e.At))
	}
	printLine(out)
	w, line := newFieldList(out)
	for i, p := range e.Problems {
		if i > 0 {
			line("also", "%s: %s", p.Reason, p.Text)
		}
		line("remedy", "%s", s.hint(p.Remedy))
		for _, c := range p.Commands {
			line("", "  %s", c)
		}
	}
	if e.Kind == flow.HeldKind { // it has no state and no steps
		return w.Flush()
	}
	line("state", "%s, version %d, run %d of %d, started %s ago", e.State, e.Version, e.Run, e.Runs, formatAge(e.StartedAt, e.At))
	steps := slices.Concat(e.Done, e.Now, e.Compensated, e.Other)
	stepNames := func(listed []admin.StepInfo) string { return describeSteps(listed, steps) }
	line("done", "%s", stepNames(e.Done))
	line("current", "%s", stepNames(e.Now))
	if e.ToCome != nil {
		line("next", "%s", orDash(strings.Join(e.ToCome, ", ")))
	} else {
		line("next", "unknown without the saga's definition")
	}
	line("compensated", "%s", stepNames(slices.DeleteFunc(slices.Clone(e.Compensated), func(s admin.StepInfo) bool { return s.NothingToUndo })))
	if passed := slices.DeleteFunc(slices.Clone(e.Compensated), func(s admin.StepInfo) bool { return !s.NothingToUndo }); len(passed) > 0 {
		line("no undo", "%s", stepNames(passed))
	}
	if other := stepNames(e.Other); other != orDash("") {
		line("other", "%s", other)
	}
	for i, text := range describeAttempts(slices.Concat(steps, e.Final)) {
		line(labelFirst(i, "attempts"), "%s", text)
	}
	for i, text := range describeLateInputs(e.Timeline) {
		line(labelFirst(i, "late"), "%s", text)
	}
	if e.Held > 0 {
		line("buffered", "%s", pluralize(e.Held, "input"))
	}
	timers, moreTimers := overview.FewPerStep(e.Timers, func(t admin.TimerInfo) (string, string) { return t.Name, "" })
	for i, t := range timers {
		text := fmt.Sprintf("%s %s (%s)", t.Name, t.DueAt.Format(time.RFC3339), formatDue(t.DueAt, e.At))
		if t.Does != "" {
			text += ": " + t.Does
		}
		if t.Error != "" {
			text += fmt.Sprintf("; failed %s: %s", pluralize(t.Attempts, "time"), t.Error)
		}
		line(labelFirst(i, "timers"), "%s", text)
	}
	if moreTimers > 0 {
		line("", "and more timers of items")
	}
	commands, moreCommands := overview.FewPerStep(e.Commands, overview.CommandClass)
	for i, c := range commands {
		line(labelFirst(i, "commands"), "%s", describeCommand(c, e.At))
	}
	if moreCommands > 0 {
		line("", "and %s of items, which -o json lists", pluralize(moreCommands, "more command"))
	}
	for i, l := range e.Letters {
		line(labelFirst(i, "dead letter"), "%s of %s v%d, %s: %s", l.ID, l.Consumer, l.Version, l.State, l.Error)
	}
	for i, a := range e.Actions {
		text := fmt.Sprintf("%s %s %s by %s: %s; %s", a.At.Format(time.RFC3339), a.Action, sagatools.StepText(a.Step, a.NoEffect), a.Actor, a.Reason, a.State)
		if a.Result != "" {
			text += ": " + a.Result
		}
		line(labelFirst(i, "actions"), "%s", strings.ReplaceAll(text, "  ", " "))
	}
	line("history", "%d entries: %s", e.Earlier+int64(len(e.Timeline)), s.hint(safetext.Command("daybook saga history %s %s", e.Saga, e.Key)))
	return w.Flush()
}

// describeSteps names the listed steps, which are some of all. A step with items is represented by them: it counts those
// that are done or undone, and names the first few in each other state. So does a step of several children. An active
// child is represented by its steps, unless it has given up.
func describeSteps(listed, all []admin.StepInfo) string {
	var names []string
	named, totals := map[stepClass]int{}, map[stepClass]int{}
	listed = slices.DeleteFunc(slices.Clone(listed), func(s admin.StepInfo) bool {
		isActiveChild := s.Kind == "child" && (s.State == "waiting" || s.State == "undoing") && s.Text == ""
		return isActiveChild || slices.ContainsFunc(all, func(item admin.StepInfo) bool { return item.Of == s.Name })
	})
	for _, s := range listed {
		totals[classOf(s)]++
	}
	for _, s := range listed {
		class := classOf(s)
		named[class]++
		switch n, total := named[class], totals[class]; {
		case class.noun == "":
			names = append(names, describeStep(s))
		case s.State == "done" || s.State == "undone" && s.LeftOut == "":
			if n == 1 {
				names = append(names, fmt.Sprintf("%s (%s)", class.step, class.count(total, "")))
			}
		case n <= overview.ShownItems:
			names = append(names, describeStep(s))
		case n == total:
			names = append(names, fmt.Sprintf("%s of %s (%s)", class.count(total-overview.ShownItems, "more "), class.step, s.State))
		}
	}
	return orDash(strings.Join(names, ", "))
}

// stepClass identifies the items or children of a declared step that are in one state. noun is empty for a single step.
type stepClass struct{ step, state, noun string }

func classOf(s admin.StepInfo) stepClass {
	switch step, key := flow.SplitItem(s.Name); {
	case s.Item != "" && s.Kind != "child":
		return stepClass{step, s.State, "item"}
	case key != "" && s.Parent != "":
		return stepClass{step, s.State, "child"}
	}
	return stepClass{step: s.Name}
}

func (c stepClass) count(n int, adjective string) string {
	if c.noun == "child" && n != 1 {
		return fmt.Sprintf("%d %schildren", n, adjective)
	}
	return pluralize(n, adjective+c.noun)
}

// describeAttempts returns a line for each step that had failed attempts, and for the first few such items.
func describeAttempts(steps []admin.StepInfo) (lines []string) {
	steps = slices.DeleteFunc(steps, func(s admin.StepInfo) bool { return s.Tried.Failed+s.UndoTried.Failed == 0 })
	steps, more := overview.FewPerStep(steps, func(s admin.StepInfo) (string, string) { return s.Name, "" })
	for _, s := range steps {
		lines = append(lines, s.Name+": "+overview.AttemptsText(s.Tried, s.UndoTried))
	}
	if more > 0 {
		lines = append(lines, "and "+pluralize(more, "more item"))
	}
	return lines
}

// shownLateInputs is the most late inputs that an explanation lists.
const shownLateInputs = 5

// describeLateInputs returns a line for each late answer, and for each event that was ignored after a timer had fired.
func describeLateInputs(timeline []admin.Entry) (lines []string) {
	fired := false
	for _, h := range timeline {
		fired = fired || h.Kind == "timer"
		text := overview.EntryText(h)
		if h.Step != "" {
			text = h.Step + ": " + text
		}
		text = h.At.Format(time.RFC3339) + " " + text
		if h.Kind == "late" {
			lines = append(lines, text)
		} else if h.Kind == "ignored" && fired && h.Position != "" {
			lines = append(lines, text+" (ignored)")
		}
	}
	if more := len(lines) - shownLateInputs; more > 0 {
		return append(lines[:shownLateInputs], fmt.Sprintf("and %d more in the history", more))
	}
	return lines
}

func describeStep(s admin.StepInfo) string {
	name := s.Name
	switch {
	case !s.Until.IsZero():
		name += " (waiting until " + s.Until.Format(time.RFC3339) + ")"
	case s.State != "done" && s.State != "undone", s.LeftOut != "":
		name += " (" + sagatools.StateText(s) + ")"
	}
	if s.Marked {
		name += " (manually)"
	}
	return name
}

func describeCommand(c admin.CommandInfo, now time.Time) string {
	step := c.Step
	if c.Direction != "do" {
		step = c.Direction + " " + step
	}
	text := fmt.Sprintf("%s: %s", step, c.Type)
	if c.Target != "" {
		text += " to " + c.Target
	}
	text += fmt.Sprintf(", sent %s", c.SentAt.Format(time.RFC3339))
	if !c.ResentAt.IsZero() {
		text += " and again " + c.ResentAt.Format(time.RFC3339)
	}
	text += ", " + sagatools.WhereText(c, now)
	switch c.Where {
	case flow.WhereDone, flow.WhereRefused, flow.WhereExpired, flow.WhereFailed: // WhereText already gives the result
	default:
		if c.Closed {
			text += "; its step has ended, but it may have run or may still be running"
		}
	}
	return text + " (" + c.ID.String() + ")"
}

func printTimeline(out io.Writer, e admin.Explanation) error {
	if e.Earlier > 0 {
		printf(out, "earlier entries omitted: %d\n", e.Earlier)
	}
	w := newTable(out, "TIME", "KIND", "STEP", "TEXT", "EVENT", "BY", "REASON")
	for _, h := range e.Timeline {
		printf(w, "%s\t%s\t%s\t%s\t%s\t%s\t%s\n", h.At.Format(time.RFC3339Nano), sanitize(overview.EntryKind(h), 30), sanitize(orDash(h.Step), 60),
			sanitize(orDash(overview.EntryText(h)), 200), orDash(h.Position), sanitize(orDash(h.Actor), 60), sanitize(orDash(h.Reason), 200))
	}
	return w.Flush()
}

func (s *settings) printSagas(out io.Writer, f admin.Filter, page admin.Page, now time.Time) error {
	if len(page.Sagas) == 0 && page.Next == "" {
		text := "no instances of " + sanitize(f.Saga, 100)
		switch {
		case f.After != "":
			text = "no more instances of " + sanitize(f.Saga, 100)
		case f != admin.Filter{Saga: f.Saga}:
			text += " match"
		}
		printLine(out, text)
		return s.printDeadLetterHint(out, f)
	}
	var err error
	if f.Outcome != "" {
		err = printEndedSagas(out, page.Sagas)
	} else {
		err = printInstances(out, page.Sagas, now)
	}
	if err != nil {
		return err
	}
	if err := s.printDeadLetterHint(out, f); err != nil || page.Next == "" {
		return err
	}
	return printf(out, "more: %s\n", safetext.Command("--after %s", page.Next))
}

func printInstances(out io.Writer, instances []admin.Summary, now time.Time) error {
	w := newTable(out, "KEY", "RUN", "STATE", "REASON", "STEP", "STUCK FOR", "STARTED", "CHANGED", "WAITING FOR")
	for _, i := range instances {
		reason := strings.Join(i.Reasons, ", ")
		if reason == "" && i.Outcome != admin.OutcomeCompleted {
			reason = i.Outcome
			i.Step = i.OutcomeStep
		}
		printf(w, "%s\t%d\t%s\t%s\t%s\t%s\t%s\t%s\t%s\n", sanitize(i.Key, 80), i.Run, i.State, orDash(reason), sanitize(orDash(i.Step), 60),
			formatAge(i.StuckSince, now), formatAge(i.StartedAt, now), formatAge(i.ChangedAt, now), sanitize(orDash(i.Awaits), 80))
	}
	return w.Flush()
}

// printDeadLetterHint ends a list of stuck instances with a pointer to the dead letters. An event that failed to start
// an instance appears only there.
func (s *settings) printDeadLetterHint(out io.Writer, f admin.Filter) error {
	if !f.Stuck {
		return nil
	}
	return printLine(out, "for events that failed to start an instance, see: "+s.hint("daybook deadletter list"))
}

// printSagaCounts prints the saga tables of the status command.
func printSagaCounts(out io.Writer, shard string, counts []overview.Saga, now time.Time) error {
	columns := []string{"SAGA", "RUNNING", "COMPENSATING", "STUCK", "STUCK FOR", "PAUSED", "OVERDUE TIMERS", "OVERDUE FOR"}
	stuck := false
	err := printSection(out, counts, columns, func(w io.Writer, c overview.Saga) {
		stuck = stuck || c.Stuck > 0
		count := formatCapped(c.Stuck)
		if c.MoreStuck {
			count = fmt.Sprintf("%d+", c.Stuck)
		}
		printf(w, "%s\t%s\t%s\t%s\t%s\t%s\t%s\t%s\n", sanitize(c.Saga, 60), formatCapped(c.Running), formatCapped(c.Compensating), count, formatAge(c.StuckSince, now),
			formatCapped(c.Paused), formatCapped(c.Timers), formatAge(c.OverdueSince, now))
	})
	if err := errors.Join(err, printSagaOutcomes(out, shard, counts)); err != nil || !stuck {
		return err
	}
	return printf(out, "\nsome sagas are stuck: see %s, and %s\n",
		overview.OnShard(shard, "daybook saga list SAGA --stuck"), overview.OnShard(shard, "daybook saga why SAGA KEY"))
}

// formatCapped formats a count that stops at [flow.CountsCap], and marks the cap as a lower bound.
func formatCapped(n int) string {
	if n >= flow.CountsCap {
		return fmt.Sprintf("%d+", flow.CountsCap)
	}
	return fmt.Sprint(n)
}
