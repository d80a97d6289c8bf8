package laws

import "slices"

// sagaEnd is the state in which an instance comes to rest.
type sagaEnd string

const (
	sagaCompleted   sagaEnd = "completed"
	sagaCompensated sagaEnd = "compensated"
	sagaStuck       sagaEnd = "stuck"
	sagaRunning     sagaEnd = "running"
)

// ends returns the ends that an order may have. There are several if parallel work goes wrong in different ways.
func (p sagaProcess) ends(o sagaOrder) []sagaEnd {
	afterPivot := false
	for n, s := range p.Steps {
		ends := s.stops(o, afterPivot)
		if len(ends) == 0 {
			afterPivot = afterPivot || s.Pivot
			continue
		}
		for _, begun := range sagaLeaves(p.Steps[:n+1]) {
			if slices.ContainsFunc(begun.parts(), func(part string) bool { return o.Fates[part] == sagaIrreversible }) {
				return []sagaEnd{sagaStuck}
			}
		}
		return ends
	}
	return []sagaEnd{sagaCompleted}
}

// stops returns the ends to which a step may bring its order, and none if the order goes on.
func (s sagaStep) stops(o sagaOrder, afterPivot bool) (ends []sagaEnd) {
	if s.Members != nil {
		for _, member := range s.Members {
			ends = append(ends, member.stops(o, afterPivot)...)
		}
		return ends
	}
	leftOut := 0
	for _, part := range s.parts() {
		switch fate := o.Fates[part]; {
		case fate.succeeds():
		case s.Optional && (s.Deadline || fate == sagaRefuses || fate == sagaRefusesLate):
			leftOut++
		case afterPivot, fate == sagaIsSilent && !s.Deadline, s.NoUndo && fate != sagaRefuses:
			ends = append(ends, sagaStuck)
		default:
			ends = append(ends, sagaCompensated)
		}
	}
	if s.Items != nil && leftOut == len(s.Items) && !afterPivot {
		return []sagaEnd{sagaCompensated}
	}
	return ends
}

// effects returns the effects that stand after an order has ended, by piece of work.
func (p sagaProcess) effects(o sagaOrder, end sagaEnd) map[string]int {
	effects := map[string]int{}
	for _, s := range sagaLeaves(p.Steps) {
		for _, part := range s.parts() {
			effects[o.ID+part] = 0
			if end == sagaCompleted && o.Fates[part].succeeds() && s.Form != sagaWait && s.Form != sagaPause {
				effects[o.ID+part] = 1
			}
		}
	}
	return effects
}

// result returns the ends that a flow may have, and the effects that stand unless it is stuck.
func (s sagaScript) result() ([]sagaEnd, map[string]int) {
	effects := map[string]int{}
	for _, send := range slices.Concat(s.Waves...) {
		effects[s.ID+send.To] = 0
	}
	for _, wave := range s.Waves {
		for _, send := range wave {
			switch {
			case send.Fate.succeeds():
			case s.Deaf:
				return []sagaEnd{sagaStuck}, nil
			case send.Fate == sagaRefuses && s.Retry:
			case s.Hasty && len(wave) > 1:
				return []sagaEnd{sagaCompensated, sagaStuck}, effects
			case slices.ContainsFunc(wave, func(other sagaSend) bool { return other.Fate == sagaIrreversible }):
				return []sagaEnd{sagaStuck}, nil
			default:
				return []sagaEnd{sagaCompensated}, effects
			}
		}
		for _, send := range wave {
			effects[s.ID+send.To]++
		}
		if s.Deaf {
			return []sagaEnd{sagaRunning}, effects
		}
	}
	return []sagaEnd{sagaCompleted}, effects
}
