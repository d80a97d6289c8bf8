package delivery

// The protocol model uses the real chain check through these names.

// Verdict is the result of CheckChain.
type Verdict = verdict

// The verdicts.
const (
	ChainDrop, ChainApply, ChainGap = drop, apply, gap
)

// CheckChain exports checkChain.
var CheckChain = checkChain

// String names the verdict, for logs and tests.
func (v verdict) String() string {
	switch v {
	case drop:
		return "drop"
	case apply:
		return "apply"
	case gap:
		return "gap"
	}
	return "verdict(?)"
}
