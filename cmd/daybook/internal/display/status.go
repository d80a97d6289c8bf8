package display

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/daybook-go/daybook/internal/ops/overview"
	"github.com/daybook-go/daybook/internal/worker/registry"
	"github.com/daybook-go/daybook/saga/schedule"
)

// PrintProblems prints the problems, most urgent first, or OK if none needs attention. The first line has both cause and
// remedy, because scripts and notifications often keep only that line.
func PrintProblems(out io.Writer, r overview.Reading) {
	status, summary := r.Headline()
	if status == overview.OK {
		Printf(out, "OK: %s\n", summary)
	}
	for i, p := range r.Problems {
		isFirstLine := i == 0 && status != overview.OK
		if isFirstLine {
			p.Summary += " " + p.Remedy
		}
		Printf(out, "%s: %s\n", strings.ToUpper(string(p.Severity)), p.Summary)
		if p.Detail != "" {
			Printf(out, "  Detail: %s\n", Sanitize(p.Detail, 300))
		}
		if !isFirstLine {
			Printf(out, "  %s\n", p.Remedy)
		}
	}
}

// PrintConsumers prints one row per consumer, or per segment.
func PrintConsumers(out io.Writer, r overview.Reading, segments bool) error {
	if len(r.Consumers) == 0 {
		_, err := PrintLine(out, "consumers   none")
		return err
	}
	columns := []string{"CONSUMER", "VERSION", "KIND", "STATE", "CHECKPOINT", "LAG", "OLDEST", "CATCH-UP", "BLOCKED", "OWNER", "REASON"}
	if segments {
		columns = slices.Insert(columns, 2, "SEGMENT")
	}
	PrintLine(out)
	w := NewTable(out, columns...)
	for _, c := range r.Consumers {
		version, rows := fmt.Sprint(c.Version), c.Segments
		if c.Shadow {
			version += " (shadow)"
		}
		if !segments {
			rows = []overview.Segment{mergeSegments(c, r.At)}
		}
		for _, row := range rows {
			Printf(w, "%s\t%s\t", c.Name, version)
			if segments {
				Printf(w, "%d\t", row.Number)
			}
			printSegment(w, c, row, r.At)
		}
	}
	return w.Flush()
}

// mergeSegments summarizes all segments of a consumer as one table row.
func mergeSegments(c overview.Consumer, now time.Time) overview.Segment {
	all := overview.Segment{Checkpoint: c.Checkpoint, Lag: c.Lag, Owner: strings.Join(c.Owners, ""), NoWorkerSince: now.Add(-c.NoWorkerFor)}
	if len(c.Owners) > 1 {
		all.Owner = Pluralize(len(c.Owners), "worker")
	}
	for _, s := range c.Segments {
		all.BlockedKeys += s.BlockedKeys
	}
	return all
}

func printSegment(w io.Writer, c overview.Consumer, s overview.Segment, now time.Time) {
	switch {
	case c.State != overview.NoWorker:
	case !s.NoWorkerSince.IsZero():
		if c.Reason != registry.NeedsNewerCode {
			c.Reason = "no worker is running"
		}
		c.Reason += fmt.Sprintf(" since %s (%s)", s.NoWorkerSince.Format(time.RFC3339), FormatAge(s.NoWorkerSince, now))
	case s.Owner != "": // this segment has a worker, and another one does not
		c.State = overview.Running
	}
	lag, oldest := fmt.Sprint(s.Lag.Count), "-"
	if !c.ShowsLag(s.Lag) {
		lag = "-"
	} else if s.Lag.Estimated {
		lag = "~" + lag
	}
	if s.Lag.Count > 0 {
		oldest = overview.Span(s.Lag.Age)
	}
	Printf(w, "%s\t%s\t%d\t%s\t%s\t%s\t%d\t%s\t%s\n", c.Kind, c.State, s.Checkpoint, lag, oldest, c.CatchUp, s.BlockedKeys, OrDash(s.Owner), c.Reason)
}

// PrintSchedules prints the schedule section of the status command.
func PrintSchedules(out io.Writer, s schedule.Summary, now time.Time) error {
	if s.Schedules == 0 {
		return nil
	}
	if _, err := Printf(out, "\nschedules   %d, %s late, %s failed on the last run\n", s.Schedules, countOrNone(s.Late), countOrNone(s.Failed)); err != nil || len(s.Troubled) == 0 {
		return err
	}
	PrintLine(out)
	w := NewTable(out, "JOB", "TENANT", "LATE", "CAUSE", "FAILED", "ERROR")
	for _, t := range s.Troubled {
		late, failed := "-", "-"
		if t.Late > 0 {
			late = overview.Span(t.Late)
		}
		if !t.Failed.IsZero() {
			failed = t.Failed.Format(time.RFC3339)
		}
		Printf(w, "%s\t%s\t%s\t%s\t%s\t%s\n", Sanitize(t.Job, 80), Sanitize(OrDash(t.Tenant), 80), late, OrDash(whyLate(t, now)), failed, Sanitize(OrDash(t.Error), 200))
	}
	if err := w.Flush(); err != nil || s.More == 0 {
		return err
	}
	_, err := Printf(out, "and %d more\n", s.More)
	return err
}

func countOrNone(n int) string {
	if n == 0 {
		return "none"
	}
	return fmt.Sprint(n)
}

func whyLate(t schedule.Trouble, now time.Time) string {
	switch {
	case t.Late == 0:
		return ""
	case t.Orphaned:
		return "no process has defined it for " + FormatAge(t.Seen, now)
	case t.Open:
		return "an earlier run is active"
	default:
		return "no worker has started it"
	}
}
