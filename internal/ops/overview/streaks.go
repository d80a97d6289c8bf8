package overview

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/worker/report"
)

// This file has the rule that judges outcomes: a saga that used to complete and has stopped is shown. That is a suspicion,
// because each refusal may be legitimate.
//
// The rule orders instances by their start. Their ends mislead: after the last order of the day, only abandoned carts end.

const (
	// A streak has at least minStreak compensated instances, and successWeight more for each other one.
	minStreak     = 10
	successWeight = report.SuccessWeight
	// The baseline is up to maxBaseline instances before the streak. At least minCompleted of them, and one in
	// rareCompletion, must have gone well.
	maxBaseline    = report.MaxBaseline
	minCompleted   = 5
	rareCompletion = 5
	// byChance is the highest probability that an unchanged saga has such a streak.
	byChance = 1e-7
	// A cause is frequent if it has ended one in frequentCause of the latest maxBaseline instances of a streak.
	frequentCause = 5
)

// passedStep is the outcome of an unfinished instance that is past the step at which the others are compensated.
const passedStep = "passed"

// fate is an instance with its outcome, in the form of [flow.Outcome.At].
type fate struct {
	tenant, key    string
	run            int
	started, ended time.Time
	began          int64 // the position of its start event, which orders the instances of one batch
	outcome        string
}

func (f fate) wentWell() bool {
	return f.outcome == passedStep || f.outcome == string(flow.OutcomeCompleted)
}

// streak describes the latest instances of a saga, of which nearly all were compensated.
type streak struct {
	lost  []fate // the compensated ones, the latest start first
	total int
	// good of the baseline instances before the streak went well.
	good, baseline int
	sampled        bool // the streak has more instances than were read

	tenant       string // set if only its instances were compared
	outcome      string // the cause that the problem names
	code, reason string // of its step
}

// findStreak returns the streak at the end of some instances, which is empty if the latest went well.
func findStreak(fates []fate) (s streak) {
	fates = slices.SortedFunc(slices.Values(fates), func(a, b fate) int { return cmp.Or(b.started.Compare(a.started), cmp.Compare(b.began, a.began)) })
	var score, best int
	for n := 0; n < len(fates) && score >= 0; n++ {
		if fates[n].wentWell() {
			score -= successWeight
		} else {
			score++
		}
		if score > best {
			best = score
			s.total = n + 1
		}
	}
	s.lost = slices.DeleteFunc(slices.Clone(fates[:s.total]), fate.wentWell)
	for _, f := range fates[s.total:min(len(fates), s.total+maxBaseline)] {
		s.baseline++
		if f.wentWell() {
			s.good++
		}
	}
	return s
}

// cohort holds the ended instances of one tenant, or of all, and their streak.
type cohort struct {
	tenant string
	ended  []fate
	streak streak
}

// suspects returns the cohorts that have a recent streak. That of all tenants comes first, and then those with the best
// past. Each tenant may have its own webhook or account with a provider.
func (r *Reading) suspects(ended []fate) (all []cohort) {
	byTenant := map[string][]fate{"": ended}
	for _, f := range ended {
		if f.tenant != "" {
			byTenant[f.tenant] = append(byTenant[f.tenant], f)
		}
	}
	isRecent := func(f fate) bool { return r.age(f.ended) <= EndedWindow }
	for tenant, own := range byTenant {
		if s := findStreak(own); s.length() >= minStreak && slices.ContainsFunc(s.lost, isRecent) {
			all = append(all, cohort{tenant, own, s})
		}
	}
	slices.SortFunc(all, func(a, b cohort) int {
		if a.tenant == "" || b.tenant == "" || a.streak.good == b.streak.good {
			return cmp.Compare(a.tenant, b.tenant)
		}
		return b.streak.good - a.streak.good
	})
	return all
}

// length discounts the instances of the streak that went well.
func (s streak) length() int { return len(s.lost) - successWeight*(s.total-len(s.lost)) }

func (s streak) isUnusual() bool { return isUnusualStreak(s.length(), s.good, s.baseline) }

// isUnusualStreak reports whether chance does not explain a streak. It applies Fisher's exact test.
func isUnusualStreak(length, good, baseline int) bool {
	chance := 1.0
	for n := range good {
		chance *= float64(baseline-n) / float64(baseline+length-n)
	}
	return length >= minStreak && good >= minCompleted && good*rareCompletion >= baseline && chance <= byChance
}

// causes returns the frequent outcomes of the streak, the most frequent first.
func (s streak) causes() []string {
	latest := s.lost[:min(len(s.lost), maxBaseline)]
	counts := map[string]int{}
	for _, f := range latest {
		counts[f.outcome]++
	}
	all := slices.SortedFunc(maps.Keys(counts), func(a, b string) int { return cmp.Or(counts[b]-counts[a], cmp.Compare(a, b)) })
	for len(all) > 1 && counts[all[len(all)-1]]*frequentCause < len(latest) {
		all = all[:len(all)-1]
	}
	return all
}

// endedBy returns the instances of the streak that have an outcome, the latest start first.
func (s streak) endedBy(outcome string) []fate {
	return slices.DeleteFunc(slices.Clone(s.lost), func(f fate) bool { return f.outcome != outcome })
}

// describeCause returns a clause such as "38 were refused at step pay".
func (s streak) describeCause(stored string) string {
	outcome, step := flow.SplitOutcome(stored)
	named := stored == s.outcome
	verb := "ended"
	switch {
	case named && s.code == flow.CodeDeadline:
		verb = "reached the deadline"
	case named && outcome == flow.OutcomeRefusal && step != "":
		verb = "were refused"
	case outcome == flow.OutcomeFault:
		verb = "had a fault"
	case outcome == flow.OutcomeCancelled:
		verb = "were cancelled"
	case step == "":
		verb = "ended after an event or a timer"
	}
	text := fmt.Sprintf("%d %s", len(s.endedBy(stored)), verb)
	if step != "" {
		text += " at step " + step
	}
	if named && s.code != "" {
		text += " (code " + safetext.Shorten(s.code, 60) + ")"
	}
	return text
}

// checkCompletions must follow the rule for results, whose problem explains a streak of faults.
func (r *Reading) checkCompletions() {
	for _, saga := range r.Sagas {
		if saga.streak == nil {
			continue
		}
		p := r.problemOfStreak(saga.Saga, *saga.streak)
		outcome, _ := flow.SplitOutcome(saga.streak.outcome)
		cause := slices.IndexFunc(r.Problems, func(o Problem) bool { return o.endedSaga == saga.Saga })
		if cause >= 0 && outcome == flow.OutcomeFault {
			r.Problems[cause].symptoms = append(r.Problems[cause].symptoms, p)
		} else {
			r.Problems = append(r.Problems, p)
		}
	}
}

func (r *Reading) problemOfStreak(saga string, s streak) Problem {
	clauses := []string{s.describeCause(s.outcome)}
	for _, outcome := range s.causes() {
		if outcome != s.outcome {
			clauses = append(clauses, s.describeCause(outcome))
		}
	}
	of := fmt.Sprintf("its latest %d instances", s.total)
	if s.sampled {
		of = fmt.Sprintf("a sample of %d instances", s.total)
	}
	first := slices.MinFunc(s.lost, func(a, b fate) int { return a.ended.Compare(b.ended) })
	p := Problem{Severity: Info, Suspicion: true, Kind: NotCompleting, Subject: Subject{Saga: saga, Tenant: s.tenant}, Detail: s.reason, Age: r.age(first.ended)}
	outcome, step := flow.SplitOutcome(s.outcome)
	since := fmt.Sprintf("%dh", p.Age/time.Hour+1)
	list := suggest("daybook saga list %s --outcome %s --since %s", saga, string(outcome), since)
	var scope string
	if s.tenant != "" {
		scope = " for tenant " + safetext.Shorten(s.tenant, 80)
		list = suggest("daybook saga list %s --outcome %s --since %s --tenant %s", saga, string(outcome), since, s.tenant)
	}
	p.Summary = fmt.Sprintf("Saga %s has stopped completing%s: %d of %s were compensated, against %s before. Of these, %s.",
		saga, scope, len(s.lost), of, Share(int64(s.baseline-s.good), int64(s.baseline)), listSome(clauses))
	suspect := "the service that the step calls"
	if s.code == flow.CodeDeadline || step == "" {
		suspect = "what should answer the saga, such as a webhook"
	}
	p.Remedy = OnShard(r.Shard, fmt.Sprintf("Check %s, and the last deployment. List the instances with %s. The suspicion ends when a new instance succeeds.",
		suspect, list))
	return p
}
