package main

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/daybook-go/daybook/projection/admin"
)

func (s *settings) printProjections(out io.Writer, all []admin.Status, _ time.Time) error {
	columns := []string{"NAME", "VERSION", "KIND", "ROLE", "STATE", "CHECKPOINT", "RATE", "ETA", "SEGMENTS", "BLOCKED", "OWNERS", "REASON"}
	err := printTable(out, all, "no projections are installed", columns, func(w io.Writer, status admin.Status) {
		rate, eta := rateAndETA(status)
		if status.Throttle > 0 && status.Role != "active" {
			rate += fmt.Sprintf(" (limit %d)", status.Throttle)
		}
		if status.Role == "retired" && status.State == "running" && len(status.Owners) == 0 {
			status.State = "retired" // as in the status command
		}
		if status.State != "paused" && status.State != "stopped" { // those reasons quote an operator or a handler
			status.Reason = s.hint(status.Reason)
		}
		checkpoint := fmt.Sprintf("%d of %d", status.Applied, status.Head)
		if status.Folded > 0 {
			checkpoint += fmt.Sprintf(" (%d in memory)", status.Folded)
		}
		printf(w, "%s\t%d\t%s\t%s\t%s\t%s\t%s\t%s\t%d\t%d\t%s\t%s\n", status.Name, status.Version, status.Kind, status.Role, status.State, checkpoint,
			rate, eta, status.Segments, status.Parked, cmp.Or(strings.Join(status.Owners, ","), "-"), status.Reason)
	})
	return errors.Join(err, printWindows(out, all))
}

func printWindows(out io.Writer, all []admin.Status) error {
	all = slices.DeleteFunc(slices.Clone(all), func(s admin.Status) bool { return s.Window == nil })
	columns := []string{"VERSION", "WINDOWS", "WATERMARK", "LATE EVENTS"}
	return printSection(out, all, columns, func(w io.Writer, s admin.Status) {
		version, watermark, late := fmt.Sprint(s.Version), "none", fmt.Sprint(s.Window.Late)
		if s.Role == "shadow" {
			version += " (shadow)"
		}
		if s.Window.MoreLate {
			late += "+"
		}
		if s.Window.Unreadable {
			watermark, late = "unreadable", "unreadable"
		} else if !s.Window.Watermark.IsZero() {
			watermark = s.Window.Watermark.Format(time.RFC3339)
		}
		printf(w, "%s\t%s\t%s\t%s\n", version, s.Window.Definition, watermark, late)
	})
}

func printProjectionHistory(out io.Writer, all []admin.Action, _ time.Time) error {
	columns := []string{"TIME", "ACTION", "ACTOR", "REASON", "STATE", "SCOPE"}
	return printTable(out, all, "no actions are recorded", columns, func(w io.Writer, a admin.Action) {
		if a.Version != 0 {
			a.Action += fmt.Sprint(" v", a.Version)
		}
		printf(w, "%s\t%s\t%s\t%s\t%s\t%s\n", a.At.Format(time.RFC3339), a.Action, a.Actor, cmp.Or(a.Reason, "-"), orDash(a.State), describeScope(a))
	})
}

func printVerification(out io.Writer, r admin.Report, _ time.Time) error {
	if r.Different > 0 {
		w := newTable(out, "KEY", "DIFFERENCE", "COLUMNS")
		for _, d := range r.Differences {
			printf(w, "%s\t%s\t%s\n", d.Key, d.Kind, cmp.Or(strings.Join(d.Columns, ", "), "-"))
		}
		if err := w.Flush(); err != nil {
			return err
		}
	}
	if more := r.Different - int64(len(r.Differences)); more > 0 {
		printf(out, "and %d more\n", more)
	}
	return printf(out, "%s in %s at position %d\n", pluralize(r.Different, "difference"), pluralize(r.Rows, "row"), r.Position)
}
