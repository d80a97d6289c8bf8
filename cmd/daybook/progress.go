package main

import (
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"golang.org/x/term"

	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/projection/admin"
)

// rateAndETA formats the speed and the remaining time of a rebuild, or returns dashes.
func rateAndETA(s admin.Status) (rate, eta string) {
	if s.Rate <= 0 {
		return "-", "-"
	}
	return fmt.Sprintf("%.0f/s", s.Rate), s.ETA.Round(time.Second).String()
}

// progressBar redraws one line on a terminal. Elsewhere it prints a line for each state and each tenth of the work.
type progressBar struct {
	out     io.Writer
	columns int // the terminal's width, or 0 if out is not a terminal
	last    string
}

// newProgressBar returns a bar that writes to out.
func newProgressBar(out io.Writer) *progressBar {
	b := &progressBar{out: out}
	if f, ok := out.(*os.File); ok {
		b.columns, _, _ = term.GetSize(int(f.Fd())) // fails unless f is a terminal
	}
	return b
}

// Update shows the progress of s.
func (b *progressBar) Update(s admin.Status) {
	var detail string
	if rate, eta := rateAndETA(s); s.Rate > 0 {
		detail = fmt.Sprintf(", %s, ETA %s", rate, eta)
	}
	b.show(int(100*min(max(s.Applied, s.Folded), s.Head)/max(s.Head, 1)), s.State, detail)
}

// show draws the bar. A change of detail alone prints no line unless the output is a terminal.
func (b *progressBar) show(percent int, state, detail string) {
	const cells = 20
	line := fmt.Sprintf("[%-*s] %3d%% %s", cells, strings.Repeat("=", percent*cells/100), percent, safetext.Printable(state+detail))
	step := fmt.Sprint(state, percent/10)
	if b.columns > 0 {
		printf(b.out, "\r%s\x1b[K", strings.ToValidUTF8(line[:min(len(line), b.columns-1)], ""))
	} else if step != b.last {
		printLine(b.out, line)
	}
	b.last = step
}

// Finish ends the line on a terminal.
func (b *progressBar) Finish() {
	if b.columns > 0 && b.last != "" {
		printLine(b.out)
		b.last = ""
	}
}
