package main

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

// printProblems prints the problems, most urgent first, or OK if none needs attention. The first line has both cause and
// remedy, because scripts and notifications often keep only that line.
func printProblems(out io.Writer, r overview.Reading) {
	status, summary := r.Headline()
	if status == overview.OK {
		printf(out, "OK: %s\n", summary)
	}
	for i, p := range r.Problems {
		isFirstLine := i == 0 && status != overview.OK
		if isFirstLine {
			p.Summary += " " + p.Remedy
		}
		printf(out, "%s: %s\n", strings.ToUpper(p.Label()), p.Summary)
		if p.Detail != "" {
			printf(out, "  Detail: %s\n", sanitize(p.Detail, 300))
		}
		if !isFirstLine {
			printf(out, "  %s\n", p.Remedy)
		}
	}
}

// printSpeedups prints the speed-ups that are off, like problems that need no attention. Subjects that lack one for the
// same cause share an entry.
func printSpeedups(out io.Writer, all []overview.SpeedupOff) {
	type entry struct{ speedup, where, cause, remedy string }
	var entries []entry
	subjects := map[entry][]string{}
	for _, off := range all {
		e := entry{string(off.Speedup), formatQuantity(int64(off.Processes), "process", "processes"), off.Cause, off.Remedy}
		if len(off.Shards) > 0 {
			e.where += " on " + strings.Join(off.Shards, ", ")
		}
		if !slices.Contains(entries, e) {
			entries = append(entries, e)
		}
		if off.Subject != "" {
			subjects[e] = append(subjects[e], off.Subject)
		}
	}
	for _, e := range entries {
		name := e.speedup
		if len(subjects[e]) > 0 {
			name += " of " + strings.Join(subjects[e], ", ")
		}
		printf(out, "INFO: A speed-up is off in %s: %s.\n  Cause: %s\n  Remedy: %s\n", e.where, name, e.cause, e.remedy)
	}
}

// printConsumers prints one row per consumer, or per segment.
func printConsumers(out io.Writer, r overview.Reading, segments bool) error {
	if !r.Has(overview.PartConsumers) {
		return nil
	}
	if len(r.Consumers) == 0 {
		return printLine(out, "consumers   none")
	}
	columns := []string{"CONSUMER", "VERSION", "KIND", "STATE", "CHECKPOINT", "LAG", "OLDEST", "CATCH-UP", "BLOCKED", "OWNER", "REASON"}
	if segments {
		columns = slices.Insert(columns, 2, "SEGMENT")
	}
	printLine(out)
	w := newTable(out, columns...)
	for _, c := range r.Consumers {
		version, rows := fmt.Sprint(c.Version), c.Segments
		if c.Shadow {
			version += " (shadow)"
		}
		if !segments {
			rows = []overview.Segment{mergeSegments(c, r.At)}
		}
		for _, row := range rows {
			printf(w, "%s\t%s\t", c.Name, version)
			if segments {
				printf(w, "%d\t", row.Number)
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
		all.Owner = pluralize(len(c.Owners), "worker")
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
		c.Reason += fmt.Sprintf(" since %s (%s)", s.NoWorkerSince.Format(time.RFC3339), formatAge(s.NoWorkerSince, now))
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
	printf(w, "%s\t%s\t%d\t%s\t%s\t%s\t%d\t%s\t%s\n", c.Kind, c.State, s.Checkpoint, lag, oldest, c.CatchUp, s.BlockedKeys, orDash(s.Owner), c.Reason)
}

// printSchedules prints the schedule section of the status command.
func printSchedules(out io.Writer, s schedule.Summary, paused int, now time.Time) error {
	if s.Schedules == 0 {
		return nil
	}
	total := fmt.Sprint(s.Schedules)
	if paused > 0 {
		total += fmt.Sprintf(", %d paused", paused)
	}
	if err := printf(out, "\nschedules   %s, %s late, %s failed on the last run\n", total, countOrNone(s.Late), countOrNone(s.Failed)); err != nil || len(s.Troubled) == 0 {
		return err
	}
	printLine(out)
	w := newTable(out, "JOB", "TENANT", "LATE", "CAUSE", "FAILED", "ERROR")
	for _, t := range s.Troubled {
		late, failed := "-", "-"
		if t.Late > 0 {
			late = overview.Span(t.Late)
		}
		if !t.Failed.IsZero() {
			failed = t.Failed.Format(time.RFC3339)
		}
		printf(w, "%s\t%s\t%s\t%s\t%s\t%s\n", sanitize(t.Job, 80), sanitize(orDash(t.Tenant), 80), late, orDash(whyLate(t, now)), failed, sanitize(orDash(t.Error), 200))
	}
	if err := w.Flush(); err != nil || s.More == 0 {
		return err
	}
	return printf(out, "and %d more\n", s.More)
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
		return "no process has defined it for " + formatAge(t.Seen, now)
	case t.Open:
		return "an earlier run is active"
	default:
		return "no worker has started it"
	}
}

func printMirrors(out io.Writer, mirrors []overview.Mirror) error {
	columns := []string{"MIRROR", "VIEW", "STATE", "WAITING", "OLDEST", "FAILED", "COPY", "REVISION"}
	return printSection(out, mirrors, columns, func(w io.Writer, m overview.Mirror) {
		progress := "done"
		if m.CopyAge > 0 {
			progress = fmt.Sprintf("%d rows so far", m.Copied)
		}
		printf(w, "%s\t%s v%d\t%s\t%d\t%s\t%d\t%s\t%d\n", m.Name, m.View, m.Version, m.State, m.Waiting, overview.Span(m.Age), m.Failed, progress, m.Revision)
	})
}
