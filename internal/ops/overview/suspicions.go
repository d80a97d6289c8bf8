package overview

// A suspicion is a problem that rests on an inference, and that a correct program can have too. It is always shown. It
// needs no attention, so it changes no exit code or health state unless an operator asks for that.

// suspect is [Reading.report] for a suspicion.
func (r *Reading) suspect(about Problem, kind Kind, summary, remedy string) {
	about.Suspicion = true
	r.report(about, Info, kind, summary, remedy)
}

// Suspicions returns all suspicions, including those that have no line because another problem explains them.
func (r Reading) Suspicions() (all []Problem) {
	for _, line := range r.Problems {
		for _, p := range append([]Problem{line}, line.symptoms...) {
			if p.Suspicion {
				all = append(all, p)
			}
		}
	}
	return all
}

// Label returns the word that precedes the summary: the severity, or "suspicion".
func (p Problem) Label() string {
	if p.Suspicion {
		return "suspicion"
	}
	return string(p.Severity)
}

// urgency ranks a suspicion below a warning, and above other information.
func (p Problem) urgency() int {
	rank := 2 * p.Severity.rank()
	if p.Suspicion {
		rank++
	}
	return rank
}
