package main

import (
	"fmt"
	"io"
	"time"

	"github.com/daybook-go/daybook/internal/ops/overview"
	"github.com/daybook-go/daybook/saga/schedule"
)

// printSchedules prints the schedule section of the status command.
func printSchedules(out io.Writer, s schedule.Summary, now time.Time) error {
	if s.Schedules == 0 {
		return nil
	}
	if _, err := printf(out, "\nschedules   %d, %s late, %s failed on the last run\n", s.Schedules, countOrNone(s.Late), countOrNone(s.Failed)); err != nil || len(s.Troubled) == 0 {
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
	_, err := printf(out, "and %d more\n", s.More)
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
		return "no process has defined it for " + formatAge(t.Seen, now)
	case t.Open:
		return "an earlier run is active"
	default:
		return "no worker has started it"
	}
}
