package overview

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/worker/report"
)

// This file applies the rule of streaks.go to command types. Most refusals are not stored, so it reads the reports of the
// processes. It includes those that have ended, because a streak often begins with a deployment.

func (r *Reading) checkRefusals() {
	byType := map[string][]report.Verdicts{}
	for _, p := range r.Processes {
		for _, v := range p.Verdicts {
			byType[v.Type] = append(byType[v.Type], v)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(byType)) {
		v := joinVerdicts(byType[name])
		length := v.Streak.Refused - successWeight*v.Streak.Succeeded
		if r.age(v.Latest) > EndedWindow || !isUnusualStreak(int(length), int(v.Before.Succeeded), int(v.Before.Total())) {
			continue
		}
		r.Problems = append(r.Problems, Problem{
			Severity: Info, Suspicion: true, Kind: NotSucceeding, Subject: Subject{CommandType: name}, Age: r.age(v.Since),
			Summary: fmt.Sprintf("Command type %s has stopped succeeding: %d of its latest %d commands were refused, against %s before.",
				name, v.Streak.Refused, v.Streak.Total(), Share(v.Before.Refused, v.Before.Total())),
			Remedy: "Check the refusal that its callers get, the data on which it decides, and the last deployment. " +
				"The suspicion ends when a command of the type succeeds.",
		})
	}
}

// joinVerdicts returns the verdicts of all processes together. The streak begins after the latest success of any baseline.
func joinVerdicts(parts []report.Verdicts) (all report.Verdicts) {
	all.SucceededAt = slices.MaxFunc(parts, func(a, b report.Verdicts) int { return a.SucceededAt.Compare(b.SucceededAt) }).SucceededAt
	slices.SortFunc(parts, func(a, b report.Verdicts) int { return b.Latest.Compare(a.Latest) })
	all.Latest = parts[0].Latest
	for _, part := range parts {
		share := shareAfter(part, all.SucceededAt)
		if share > 0 {
			all.Streak.Add(scaled(part.Streak, share))
			all.Since = backoff.Earliest(all.Since, part.Since)
		}
		for _, earlier := range []report.Counts{scaled(part.Streak, 1-share), part.Before} {
			room := max(maxBaseline-all.Before.Total(), 0)
			all.Before.Add(scaled(earlier, min(float64(room)/float64(max(earlier.Total(), 1)), 1)))
		}
	}
	return all
}

// shareAfter estimates which share of a streak came after a time, as if its commands were evenly spaced.
func shareAfter(v report.Verdicts, t time.Time) float64 {
	switch {
	case !v.Since.Before(t):
		return 1
	case v.Since.IsZero() || !v.Latest.After(t):
		return 0
	}
	return float64(v.Latest.Sub(t)) / float64(v.Latest.Sub(v.Since))
}

func scaled(c report.Counts, factor float64) report.Counts {
	return report.Counts{
		Succeeded: int64(math.Round(float64(c.Succeeded) * factor)),
		Refused:   int64(math.Round(float64(c.Refused) * factor)),
	}
}
