package saga

import "github.com/daybook-go/daybook/internal/saga/flow"

// FromNow makes a new saga or reactor ignore the events that exist when it is installed. It processes every event that
// is committed after App.Migrate returns. To guarantee this, Migrate waits up to 30 s for open transactions that have
// appended earlier events.
//
// A start position applies only to the first installation of a name. Redeploying, raising the version or changing the
// declaration never moves a checkpoint. Among versions installed together, the newest declaration applies. It takes
// precedence over the StartAt of a subscription.
func FromNow(d Definition) Definition { return withStart(d, flow.FromNow) }

// FromBeginning makes a new saga or reactor process all stored events, and send commands for them. Like every saga,
// it skips imported history, unless the import asked for effects. See [FromNow].
func FromBeginning(d Definition) Definition { return withStart(d, flow.FromBeginning) }

func withStart(d Definition, start flow.Start) Definition {
	if d == nil {
		return nil // reported by App.Migrate
	}
	parts, err := flow.PartsOf(d)
	parts.Start = start
	return &definition{name: d.Name(), version: d.Version(), Parts: parts, Err: err, diagram: d.Diagram}
}
