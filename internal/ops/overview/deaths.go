package overview

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/worker/crash"
	"github.com/daybook-go/daybook/internal/worker/report"
)

// This file finds a process that keeps dying although the work advances. crashes.go finds one that stops the work.

const (
	// minDeaths in a row are more than an accident.
	minDeaths = 3
	// maxLife is the longest time between two deaths of a series.
	maxLife = time.Hour
	// maxRestart is the longest wait for a successor. Kubernetes waits for up to five minutes.
	maxRestart = 6 * time.Minute
)

// succeeds reports whether p can have been started in the place of an earlier process. The processes that a deployment
// replaces have run at the same time, so none succeeds another.
func succeeds(p, earlier report.Process) bool {
	wait := p.Started.Sub(earlier.Seen)
	return wait >= 0 && wait <= maxRestart && slices.Equal(p.Roles, earlier.Roles)
}

// deathsBefore returns the series of deaths that ends with lost[0], the latest first. lost has the same order.
func deathsBefore(lost []report.Process) []report.Process {
	series := []report.Process{lost[0]}
	for _, p := range lost[1:] {
		next := series[len(series)-1]
		if succeeds(next, p) && next.Build == p.Build && next.Seen.Sub(p.Seen) <= maxLife {
			series = append(series, p)
		}
	}
	return series
}

// hasEnded reports whether the next death of a series is long overdue.
func (r *Reading) hasEnded(series []report.Process) bool {
	last := series[0]
	usual := 2*max(last.Seen.Sub(series[1].Seen), series[1].Seen.Sub(series[2].Seen)) + report.WriteAfter // a process outlives its last report
	return r.age(last.Seen) > usual+report.LostAfter || slices.ContainsFunc(r.Processes, func(p report.Process) bool {
		repaired := p.State == report.Stopped && p.Host == last.Host || p.Build != last.Build || p.Seen.Sub(p.Started) > usual
		return p.State != report.Lost && succeeds(p, last) && repaired
	})
}

func (r *Reading) checkDeaths() {
	if r.Development || slices.ContainsFunc(r.Problems, func(p Problem) bool { return p.Kind == CrashLoop }) {
		return
	}
	lost := slices.DeleteFunc(slices.Clone(r.Processes), func(p report.Process) bool { return p.State != report.Lost })
	slices.SortFunc(lost, func(a, b report.Process) int { return b.Seen.Compare(a.Seen) })
	for i := range lost {
		series := deathsBefore(lost[i:])
		if len(series) < minDeaths || r.hasEnded(series) {
			continue
		}
		last := series[0]
		about := Problem{Subject: Subject{Process: last.ID}, Age: r.age(series[len(series)-1].Seen)}
		summary := fmt.Sprintf("A process keeps dying: it has ended without a shutdown %d times in %s, last as %s.",
			len(series), Span(about.Age), safetext.Shorten(processName(last), 100))
		about.effect = fmt.Sprintf("a process has died %d times in %s", len(series), Span(about.Age))
		r.blameKiller(last)
		r.suspect(about, ProcessFailing, summary,
			"Read its last output, and look for a lack of memory or a failing liveness probe. If it is meant to end, let App.Run return first. See `daybook worker list`.")
		return
	}
}

// blameKiller gives the line of the deaths to the message, command or saga that was set aside for causing them. One that
// was set aside before the last death, or at an unknown time, explains nothing.
func (r *Reading) blameKiller(last report.Process) {
	killed, _, _ := strings.Cut(crash.ErrKilled.Error(), ":") // a detail may be shortened
	i := slices.IndexFunc(r.Problems, func(p Problem) bool {
		return p.Age > 0 && p.Age <= r.age(last.Seen) && strings.Contains(p.Detail, killed)
	})
	if i < 0 {
		return
	}
	others := r.Problems[i].explains
	r.Problems[i].explains = func(p Problem) bool {
		return p.Kind == ProcessFailing && p.Subject.Process == last.ID || others != nil && others(p)
	}
}
