package main

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"golang.org/x/term"

	"github.com/daybook-go/daybook/projection/admin"
)

func printProjections(out io.Writer, all []admin.Status, _ time.Time) error {
	if len(all) == 0 {
		_, err := printLine(out, "no projections are installed")
		return err
	}
	w := newTable(out, "NAME", "VERSION", "KIND", "ROLE", "STATE", "CHECKPOINT", "RATE", "ETA", "SEGMENTS", "BLOCKED", "OWNERS", "REASON")
	for _, s := range all {
		rate, eta := formatRateAndETA(s)
		if s.Throttle > 0 && s.Role != "active" {
			rate += fmt.Sprintf(" (limit %d)", s.Throttle)
		}
		if s.Role == "retired" && s.State == "running" && len(s.Owners) == 0 {
			s.State = "retired" // as in the status command
		}
		printf(w, "%s\t%d\t%s\t%s\t%s\t%d of %d\t%s\t%s\t%d\t%d\t%s\t%s\n", s.Name, s.Version, s.Kind, s.Role, s.State, s.Applied, s.Head,
			rate, eta, s.Segments, s.Parked, cmp.Or(strings.Join(s.Owners, ","), "-"), s.Reason)
	}
	return errors.Join(w.Flush(), printWindows(out, all))
}

func printWindows(out io.Writer, all []admin.Status) error {
	all = slices.DeleteFunc(slices.Clone(all), func(s admin.Status) bool { return s.Window == nil })
	if len(all) == 0 {
		return nil
	}
	printLine(out)
	w := newTable(out, "VERSION", "WINDOWS", "WATERMARK", "LATE EVENTS")
	for _, s := range all {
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
	}
	return w.Flush()
}

func printProjectionHistory(out io.Writer, all []admin.Action, _ time.Time) error {
	if len(all) == 0 {
		_, err := printLine(out, "no actions are recorded")
		return err
	}
	w := newTable(out, "TIME", "ACTION", "ACTOR", "REASON")
	for _, a := range all {
		if a.Version != 0 {
			a.Action += fmt.Sprint(" v", a.Version)
		}
		printf(w, "%s\t%s\t%s\t%s\n", a.At.Format(time.RFC3339), a.Action, a.Actor, cmp.Or(a.Reason, "-"))
	}
	return w.Flush()
}

func formatRateAndETA(s admin.Status) (rate, eta string) {
	if s.Rate <= 0 {
		return "-", "-"
	}
	return fmt.Sprintf("%.0f/s", s.Rate), s.ETA.Round(time.Second).String()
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
	_, err := printf(out, "%s in %s at position %d\n", pluralize(r.Different, "difference"), pluralize(r.Rows, "row"), r.Position)
	return err
}

// progressBar redraws one line on a terminal. Elsewhere it prints a line for each state and each tenth of the work.
type progressBar struct {
	out     io.Writer
	columns int // the terminal's width, or 0 if out is not a terminal
	last    string
}

func newProgressBar(out io.Writer) *progressBar {
	b := &progressBar{out: out}
	if f, ok := out.(*os.File); ok {
		b.columns, _, _ = term.GetSize(int(f.Fd())) // fails unless f is a terminal
	}
	return b
}

func (b *progressBar) update(s admin.Status) {
	const cells = 20
	percent := int(100 * min(s.Applied, s.Head) / max(s.Head, 1))
	line := fmt.Sprintf("[%-*s] %3d%% %s", cells, strings.Repeat("=", percent*cells/100), percent, s.State)
	if rate, eta := formatRateAndETA(s); s.Rate > 0 {
		line += fmt.Sprintf(", %s, ETA %s", rate, eta)
	}
	step := fmt.Sprint(s.State, percent/10)
	if b.columns > 0 {
		printf(b.out, "\r%s\x1b[K", line[:min(len(line), b.columns-1)])
	} else if step != b.last {
		printLine(b.out, line)
	}
	b.last = step
}

func (b *progressBar) finish() {
	if b.columns > 0 && b.last != "" {
		printLine(b.out)
	}
}
