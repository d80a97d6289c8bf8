package overview

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/daybook-go/daybook/internal/worker/report"
)

// maxEffects is the number of effects that the line of a cause quotes.
const maxEffects = 3

// absorb gives each cause one line. A cause is a problem with the function explains, and it takes the place of the problems
// for which that is true. The causes of higher rank come last, so that they can absorb the others with their symptoms.
func (r *Reading) absorb() {
	var order []int
	for i, p := range r.Problems {
		if p.explains != nil {
			order = append(order, i)
		}
	}
	slices.SortStableFunc(order, func(a, b int) int { return r.Problems[b].Kind.rank() - r.Problems[a].Kind.rank() })
	gone := map[int]bool{}
	for _, i := range order {
		cause := &r.Problems[i]
		for j, p := range r.Problems {
			if j != i && !gone[i] && !gone[j] && cause.explains(p) {
				gone[j] = true
				p.ExplainedBy = cause.Kind
				cause.symptoms = append(append(cause.symptoms, p), p.symptoms...)
			}
		}
	}
	lines := []Problem{}
	for i, p := range r.Problems {
		if !gone[i] {
			p.quoteSymptoms()
			r.correctReasons(p)
			lines = append(lines, p)
		}
	}
	r.Problems = lines
}

// quoteSymptoms adds the kinds, the severity and the effects of the absorbed problems to their cause.
func (p *Problem) quoteSymptoms() {
	var effects []string
	for _, s := range p.symptoms {
		if s.Severity.rank() > p.Severity.rank() {
			p.Severity = s.Severity
			p.Suspicion = false
		}
		if (s.Severity != Info || s.Suspicion) && s.Kind != p.Kind && !slices.Contains(p.Explains, s.Kind) {
			p.Explains = append(p.Explains, s.Kind)
		}
		if s.effect != "" {
			effects = append(effects, s.effect)
		}
	}
	if n := len(effects) - maxEffects; n > 0 {
		effects = append(effects[:maxEffects], fmt.Sprintf("and %d more", n))
	}
	if len(effects) > 0 {
		p.Summary += " As a result: " + strings.Join(effects, "; ") + "."
	}
}

// correctReasons refers the consumers that fail because of p to it.
func (r *Reading) correctReasons(p Problem) {
	for _, s := range p.symptoms {
		for i, c := range r.Consumers {
			if s.Kind == WorkerFailing && s.Subject == c.problem(0).Subject && c.Reason == s.cause.text {
				r.Consumers[i].Reason = "see the problem " + string(p.Kind)
			}
		}
	}
}

// AllAttention is like [Reading.Attention], and includes the problems that have no line because another explains them.
func (r Reading) AllAttention() []Problem {
	var all []Problem
	for _, p := range r.Attention() {
		all = append(all, p)
		for _, s := range p.symptoms {
			if s.Severity != Info {
				all = append(all, s)
			}
		}
	}
	return all
}

// ProblemsForScripts returns the lines, and the problems that a missing or failing worker or receiver explains. Scripts
// look those up by kind and subject, as for the lag of one consumer.
func (r Reading) ProblemsForScripts() []Problem {
	all := slices.Clone(r.Problems)
	for _, cause := range r.Problems {
		for _, s := range cause.symptoms {
			if !cause.Kind.row().listsEffects || !s.ExplainedBy.row().listsEffects {
				continue
			}
			s.quoteSymptoms()
			if shard := cause.Subject.Shard; shard != "" {
				s = s.ofShard(shard)
			}
			all = append(all, s)
		}
	}
	slices.SortStableFunc(all, func(a, b Problem) int { return b.urgency() - a.urgency() })
	return all
}

// isLate reports whether p says only that work is late, without an error of its own.
func (p Problem) isLate() bool {
	return p.late || slices.Contains([]Kind{Lagging, OutboxStale, TimersOverdue, ScheduleLate, ErasurePending}, p.Kind)
}

func (p Problem) asLate() Problem {
	p.late = true
	return p
}

// beganWithin reports whether p is young enough to follow from a cause of this age. Work can be somewhat late before.
func (p Problem) beganWithin(age time.Duration) bool { return p.Age <= age+lagLimit }

// mayBeWaiting reports whether a worker that fails for this reason can have waited for the database until it gave up.
func mayBeWaiting(c report.Cause) bool {
	return c == report.Other || c == report.HungHandler || slices.Contains(waitingCauses, c)
}

// refusedWrites returns the problem of a server that refuses all writes, for which workers report c.
func refusedWrites(c report.Cause) Problem {
	return Problem{cause: causes[c], explains: func(p Problem) bool { return p.cause == causes[c] || p.isLate() }}
}

// explainedByStall reports whether p follows from the transaction that holds the safe head. Leases and timers go on.
func (r *Reading) explainedByStall(p Problem) bool {
	switch p.Kind {
	case LongTransaction:
		return r.oldest.pid == r.Log.Blocker.PID
	case WorkerMissing, TimersOverdue, ScheduleLate, Unreadable, WorkerFailing:
		return r.Log.blocksAppends && p.cause == causes[report.Locked]
	}
	return (p.waits || p.isLate()) && p.beganWithin(r.Log.Stall)
}
