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

// result returns the ends that a flow may have, and the effects that stand unless it is stuck.
func (s sagaScript) result() ([]sagaEnd, map[string]int) {
	effects := map[string]int{}
	for _, send := range slices.Concat(s.Waves...) {
		effects[s.ID+send.To] = 0
	}
	for _, wave := range s.Waves {
		if slices.ContainsFunc(wave, func(send sagaSend) bool { return send.Fate == sagaIsVague }) && !(s.Hasty && len(wave) > 1) {
			return []sagaEnd{sagaStuck}, nil
		}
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
