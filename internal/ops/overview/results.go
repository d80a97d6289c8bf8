package overview

import (
	"cmp"
	"slices"
	"time"

	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/worker/report"
)

// This file has the rule that judges results: work that keeps ending in a fault is a problem, whatever the cause.

// lastingAfter is how long work must end in faults to be a problem, unless their cause has a shorter grace.
const lastingAfter = 15 * time.Second

// Result says how some work has ended in all live processes.
type Result struct {
	report.Work
	// Counts cover the last five minutes.
	report.Counts
	// Hanging is the number of calls that have not returned for at least half a minute.
	Hanging int64 `json:"hanging,omitempty"`
	// Failing is set if the work keeps ending in a fault.
	Failing bool `json:"failing"`
	// LastError is the latest fault of the last 15 minutes. Its text can quote a payload.
	LastError *report.Failure `json:"last_error,omitempty"`

	symptom symptom // set if Failing is
}

// symptom describes the faults of some work from which it has not recovered.
type symptom struct {
	report.Work
	report.Trouble
	last *report.Failure
	// processes names those that have the faults, if others do the same work without.
	processes []string
}

// processResult is the result of some work in one process.
type processResult struct {
	report.Result
	process string
}

// sumResults sets r.Results from the reports of the live processes. Failing work comes first, and then that with the
// highest share of faults.
func (r *Reading) sumResults() {
	byWork := map[report.Work][]processResult{}
	for _, p := range r.Processes {
		for _, result := range p.Results {
			if p.State == report.Alive {
				byWork[result.Work] = append(byWork[result.Work], processResult{result, processName(p)})
			}
		}
	}
	r.Results = make([]Result, 0, len(byWork))
	for work, parts := range byWork {
		sum := Result{Work: work}
		for _, part := range parts {
			sum.Add(part.Counts)
			sum.Hanging += part.Hanging
			sum.LastError = latestFailure(sum.LastError, part.LastError)
		}
		sum.symptom, sum.Failing = r.judge(sum, parts)
		r.Results = append(r.Results, sum)
	}
	slices.SortFunc(r.Results, func(a, b Result) int { return cmp.Or(cmp.Compare(b.badness(), a.badness()), a.Work.Compare(b.Work)) })
}

func (s Result) badness() float64 {
	if s.Failing {
		return 1 + faultShare(s.symptom.Counts)
	}
	return faultShare(s.Counts)
}

func faultShare(c report.Counts) float64 { return float64(c.Faults()) / float64(max(c.Total(), 1)) }

func latestFailure(a, b *report.Failure) *report.Failure {
	if a == nil || b != nil && b.At.After(a.At) {
		return b
	}
	return a
}

// judge reports whether some work keeps ending in a fault, in one process or in all together.
func (r *Reading) judge(sum Result, parts []processResult) (all symptom, failing bool) {
	var progress time.Time // of the processes without trouble
	for _, part := range parts {
		if part.Trouble == nil && part.Progress.After(progress) {
			progress = part.Progress
		}
	}
	all.Work = sum.Work
	for _, part := range parts {
		if part.Trouble == nil || part.LastError == nil {
			continue
		}
		if progress.After(part.LastError.At) && r.age(part.LastError.At) >= report.Quiet { // the repair has shown elsewhere
			continue
		}
		failing = failing || r.lasts(symptom{Trouble: *part.Trouble, last: part.LastError})
		all.Add(part.Trouble.Counts)
		all.Since = backoff.Earliest(all.Since, part.Trouble.Since)
		all.last = latestFailure(all.last, part.LastError)
		all.processes = append(all.processes, part.process)
	}
	if all.last == nil {
		return symptom{}, false
	}
	if !slices.ContainsFunc(parts, func(p processResult) bool {
		return p.Progress.After(all.Since) && !slices.Contains(all.processes, p.process)
	}) {
		all.processes = nil
	}
	// The processes that have just had a fault are a biased sample, so all results must confirm their sum.
	return all, failing || r.lasts(all) && !sum.Rare()
}

// lasts reports whether the faults of s are too many for chance, and too long for a restart or a failover.
func (r *Reading) lasts(s symptom) bool {
	c := causeOf(s.last)
	lasted := s.last.At.Sub(s.Since)
	if !c.shared && s.Succeeded == 0 { // nothing suggests that the fault has passed
		lasted = r.age(s.Since)
	}
	return s.Significant() && lasted >= min(c.grace, lastingAfter)
}
