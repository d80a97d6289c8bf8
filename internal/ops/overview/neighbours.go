package overview

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strconv"
	"time"

	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/worker/report"
)

// This file has the rule that compares processes: one that fails where its neighbours succeed is a problem, even if they
// repeat all its work.

const (
	// A process is compared once minOwnFaults, and half of its attempts, have ended in a fault.
	minOwnFaults = 5
	// The neighbours' share of faults must be contrast times smaller.
	contrast = 5
	// The neighbours need one good attempt for every maxFaultsPerProof faults of the process.
	maxFaultsPerProof = 10
	// byLuck is the highest chance that neighbours with the same share of faults would have done as well.
	byLuck = 1e-3
)

func processName(p report.Process) string { return p.Host + "/" + strconv.Itoa(p.PID) }

// attempts are those of one work, in one process or several.
type attempts struct{ first, later report.Result }

// attemptsOf returns the attempts of a live process, by work.
func attemptsOf(p report.Process) map[report.Work]attempts {
	if p.State != report.Alive {
		return nil
	}
	all := map[report.Work]attempts{}
	for _, result := range p.Attempts {
		work := report.Work{Kind: result.Kind, Name: result.Name}
		a := all[work]
		if result.Step == report.FirstAttempt {
			a.first = result
		} else {
			a.later = result
		}
		all[work] = a
	}
	return all
}

func (a *attempts) add(o attempts) {
	add := func(sum *report.Result, part report.Result) {
		sum.Add(part.Counts)
		sum.ProgressSince = backoff.Earliest(sum.ProgressSince, part.ProgressSince)
		if part.Progress.After(sum.Progress) {
			sum.Progress = part.Progress
		}
	}
	add(&a.first, o.first)
	add(&a.later, o.later)
}

func (a attempts) counts() report.Counts {
	sum := a.first.Counts
	sum.Add(a.later.Counts)
	return sum
}

// symptom returns the faults of one process, and reports whether they are most of its attempts.
func (a attempts) symptom() (s symptom, ok bool) {
	var healthy time.Time
	for _, part := range []report.Result{a.first, a.later} {
		if part.Trouble == nil || part.LastError == nil {
			healthy = part.Progress
			continue
		}
		counts := part.Trouble.Counts
		if faultShare(part.Counts) > faultShare(counts) { // an old trouble has become worse
			counts = part.Counts
		}
		s.Add(counts)
		s.Since = backoff.Earliest(s.Since, part.Trouble.Since)
		s.last = latestFailure(s.last, part.LastError)
	}
	return s, s.Faults() >= minOwnFaults && 2*s.Faults() >= s.Total() && !healthy.After(s.Since)
}

// outdo reports whether the neighbours a succeed where own has the faults s. A process may get only the retries of
// commands that fail everywhere, so first attempts prove nothing about it.
func (a attempts) outdo(own attempts, s symptom) bool {
	share := float64(s.Faults()) / float64(s.Total()+1)
	proves := func(part report.Result) bool {
		good := part.Total() - part.Faults()
		concurrent := part.Progress.After(s.Since) && part.ProgressSince.Before(s.last.At)
		return concurrent && contrast*faultShare(part.Counts) <= share &&
			good*maxFaultsPerProof >= own.counts().Faults() && math.Pow(1-share, float64(good-part.Faults())) <= byLuck
	}
	return contrast*faultShare(a.counts()) <= share && (proves(a.later) || own.first.Faults() >= minOwnFaults && proves(a.first))
}

// checkNeighbours must follow the rules for workers and results, because it adds to their problems.
func (r *Reading) checkNeighbours() {
	r.nameFailingProcesses()
	byProcess := make([]map[report.Work]attempts, len(r.Processes))
	healthy := map[report.Work]attempts{}
	for i, p := range r.Processes {
		byProcess[i] = attemptsOf(p)
		for work, a := range byProcess[i] {
			if _, failing := a.symptom(); !failing {
				sum := healthy[work]
				sum.add(a)
				healthy[work] = sum
			}
		}
	}
	for i, p := range r.Processes {
		var found []symptom
		for work, own := range byProcess[i] {
			s, failing := own.symptom()
			s.Work = work
			if failing && r.lasts(s) && healthy[work].outdo(own, s) && !r.namesProcess(work, p) {
				found = append(found, s)
			}
		}
		if len(found) > 0 {
			slices.SortFunc(found, func(a, b symptom) int { return cmp.Or(cmp.Compare(b.Faults(), a.Faults()), a.Compare(b.Work)) })
			r.reportProcess(p, found, healthy[found[0].Work].counts())
		}
	}
}

// namesProcess reports whether the problem of some failing work already names p.
func (r *Reading) namesProcess(work report.Work, p report.Process) bool {
	return slices.ContainsFunc(r.Results, func(o Result) bool {
		return o.Failing && o.Work == work && slices.Contains(o.symptom.processes, processName(p))
	})
}

func (r *Reading) reportProcess(p report.Process, found []symptom, others report.Counts) {
	s := found[0]
	about := Problem{Subject: Subject{Process: p.ID}, Detail: s.last.Error, Age: r.age(s.Since)}
	about.explains = func(o Problem) bool {
		return (o.Kind == BreakerOpen || o.Kind == CommandsRetrying) && o.beganWithin(about.Age) &&
			slices.ContainsFunc(found, func(f symptom) bool { return f.Kind == report.CommandWork && f.Name == o.Subject.CommandType })
	}
	summary := fmt.Sprintf("Process %s fails where the others succeed: %s has failed in %d of its %d attempts there, and in %d of %d elsewhere",
		safetext.Shorten(processName(p), 100), s.title(), s.Faults(), s.Total(), others.Faults(), others.Total())
	if because := s.reason(); because != "" {
		summary += ", because " + because
	}
	var more []string
	for _, o := range found[1:] {
		more = append(more, o.title())
	}
	if len(more) > 0 {
		summary += ". The same goes for " + listSome(more)
	}
	r.report(about, Warning, ProcessFailing, summary+".",
		"Stop or replace that process. Compare its settings, credentials and network with those of the others, and its build in `daybook worker list`.")
}

// nameFailingProcesses adds the processes to the problems of failing workers, if such workers succeed elsewhere.
func (r *Reading) nameFailingProcesses() {
	for i, problem := range r.Problems {
		if problem.Kind != WorkerFailing && problem.Kind != WritesFailing {
			continue
		}
		var names []string
		var failing, others []report.Worker
		for _, p := range r.Processes {
			n := slices.IndexFunc(p.Workers, func(w report.Worker) bool {
				return w.Failing() && causeOf(w.LastError) == problem.cause && cmp.Or(problem.Subject.Consumer, w.Name) == w.Name
			})
			switch {
			case p.State != report.Alive:
			case n >= 0:
				names = append(names, safetext.Shorten(processName(p), 100))
				failing = append(failing, p.Workers[n])
			default:
				others = append(others, p.Workers...)
			}
		}
		works := func(w report.Worker) bool {
			return w.Kind == failing[0].Kind && w.Name == failing[0].Name && !w.Failing() && w.Progress.After(failing[0].FailingSince)
		}
		if len(failing) > 0 && slices.ContainsFunc(others, works) {
			r.Problems[i].Summary += " This happens only in process " + listSome(slices.Compact(names)) + "."
		}
	}
}
