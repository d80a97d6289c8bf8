package personal

// Masked is [Redacted] for display: every personal value becomes placeholder, so that a hidden number does not read as
// zero. The placeholder is one value in the codec's format. ok is false unless data is an undamaged envelope.
func Masked(data, placeholder []byte) (masked []byte, ok bool) {
	var e envelope
	if !e.parse(data) {
		return nil, false
	}
	body, slots := reader{rest: e.body}, reader{rest: e.slots}
	for len(slots.rest) > 0 {
		masked = append(append(masked, body.take(slots.number(len(e.body)))...), placeholder...)
		body.take(slots.number(len(e.body)))
		slots.number(e.count - 1)
		if body.failed || slots.failed {
			return nil, false
		}
	}
	return append(masked, body.rest...), true
}
