package flow

import "strings"

// StepKind distinguishes the steps that send no command of their own. It is stored, and is empty for other steps.
type StepKind string

// The kinds of step.
const (
	KindEach  StepKind = "each"  // it is followed by one step for each item; see [ItemStep]
	KindWait  StepKind = "wait"  // it waits for an event
	KindUntil StepKind = "until" // it waits for the time in Step.Until
	KindChild StepKind = "child" // it has steps of its own; see [Nesting]
)

// itemSeparator precedes an item's key in the name of a step, and in the target of a call. Both are stored. Neither a
// declared step name nor an idempotency key contains it, but an item's key may.
const itemSeparator = ":"

// ItemStep returns the name of the step that handles one item of a step of [KindEach].
func ItemStep(step, item string) string { return step + itemSeparator + item }

// SplitItem reverses [ItemStep]. For the name of another step, it returns that name and an empty item. The item is the
// application's text, so it must not become a metric label.
func SplitItem(name string) (step, item string) {
	step, item, _ = strings.Cut(name, itemSeparator)
	return step, item
}

// CallTarget returns the target of a call's command: its idempotency key, and its item if it has one. [SplitItem] reverses it.
func CallTarget(key, item string) string {
	if item == "" {
		return key
	}
	return key + itemSeparator + item
}
