package outbox

// What the model shares with the product: the rule of the chain.

// Verdict is what the chain says about a message.
type Verdict = verdict

// The verdicts.
const (
	ChainDrop, ChainApply, ChainGap = drop, apply, gap
)

// JudgeChain is the rule of the chain.
var JudgeChain = checkChain

// String names the verdict, for logs and tests.
func (v verdict) String() string {
	switch v {
	case drop:
		return "drop"
	case apply:
		return "apply"
	case gap:
		return "hole"
	}
	return "verdict(?)"
}
